ALTER TABLE circuit_versions DROP has_proved;
