ALTER TABLE circuit_versions DROP preload_at;
