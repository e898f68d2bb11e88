DROP FUNCTION zkraft_reject_replica_role CASCADE;
DROP TRIGGER trees_record_deleted ON trees;
DROP TRIGGER tasks_record_deleted ON tasks;
DROP FUNCTION zkraft_record_deleted_tree(), zkraft_record_deleted_tasks();
DROP TABLE deleted_trees, deleted_tasks;
ALTER TABLE trees DROP has_unknown_departures, DROP derived_version, DROP departure_bytes;
DROP TABLE tree_departures;
