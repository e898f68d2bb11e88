/** `zkraft trees`: manages the Merkle trees that a network stores. Without a tree name, some commands work on files. */
import { parentCommand } from '../../framework/command.ts';
import { append, remove, rollback, truncate, update } from './change.ts';
import { exportTree } from './export.ts';
import { follow } from './follow.ts';
import { importFile } from './import.ts';
import { verifyChain } from './local-chains.ts';
import { create, deleteTree, ls, setCircuits, show, versions } from './manage.ts';
import { lookup, path, root } from './paths.ts';
import { prove } from './prove.ts';
import { tag, untag } from './tags.ts';

export const trees = parentCommand(
  'trees',
  'Store Merkle trees, and compute roots, paths and transitions',
  [
    create,
    ls,
    show,
    importFile,
    follow,
    append,
    update,
    remove,
    truncate,
    rollback,
    versions,
    tag,
    untag,
    prove,
    verifyChain,
    setCircuits,
    root,
    path,
    lookup,
    exportTree,
    deleteTree,
  ],
  ['$0 trees create members', 'Create a tree'],
);
