DROP TRIGGER trees_record_deleted ON trees;
DROP TRIGGER tasks_record_deleted ON tasks;
DROP FUNCTION zkraft_record_deleted_tree(), zkraft_record_deleted_tasks();
DROP TABLE deleted_trees, deleted_tasks;
