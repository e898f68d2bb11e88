DROP TABLE worker_usage, circuit_usage;
