ALTER TABLE trees DROP has_unknown_departures, DROP derived_version, DROP departure_bytes;
DROP TABLE tree_departures;
