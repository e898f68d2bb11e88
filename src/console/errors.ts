/** Rewords the errors whose text is written for the command line or the HTTP API, so that they name what the console offers. */
import { type ErrorCode, ZkraftError } from '../client/index.ts';
import { inLocalTime, labelOf } from './format.ts';

/** The `field` of an error that is a question to the user. */
export const QUESTION = 'question';

/** The console's remedy for a code, or for a code with a field. */
const REMEDIES: Partial<Record<ErrorCode | `${ErrorCode} ${string}`, string>> = {
  tree_not_found: 'it may have been deleted',
  tree_syncing:
    "resume that import with its own file, or abandon it, on the tree's page. Until then, select a complete version",
  tree_version_not_found: 'select a version or a tag from "Root history"',
  'tree_version_conflict expected_version': 'the tree has just changed, so check it and try again',
  'tree_version_conflict expected_root': 'the tree has just changed, so check it and try again',
  'file_invalid sync': 'check the program that wrote it. For an empty tree, create one without a file',
  wrong_tree_kind: 'choose another kind of tree',
  'invalid_leaf row_length':
    'choose "Poseidon hash of columns" as the "Leaf" or, if the file has such hashes, tick "Already hashed"',
  'circuit_unavailable depth': 'ask the operator to publish keys for this depth, or use a tree of another depth',
  single_party_key: 'ask the operator to install the key of a ceremony',
};

/** The console's words for the API fields that messages mention. */
const TERMS = {
  row_length: 'row length',
  created_after: '"Submitted since"',
  created_before: '"Submitted before"',
  resulting_root: 'the "Resulting root"',
  expected_version: 'the expected version',
  expected_root: 'the expected root',
};
const FIELDS = new RegExp(`\\b(${Object.keys(TERMS).join('|')})\\b`, 'g');

/** A remedy with a flag cannot be followed here. It is omitted if `REMEDIES` has no replacement. */
const FLAG = /(^|\s|\()--[a-z]/;

const inTerms = (text: string): string =>
  inLocalTime(text).replaceAll(FIELDS, (field) => TERMS[field as keyof typeof TERMS]);

export function titleOf({ code, field }: ZkraftError): string {
  if (field === QUESTION) return 'Confirmation needed';
  return code === 'tree_syncing' ? 'Unfinished import' : labelOf(code);
}

/** Converts a thrown value to the error that the console shows. */
export function consoleError(thrown: unknown): ZkraftError {
  const error = ZkraftError.from(thrown);
  const { code, field, details, message, problem } = error;
  // The general remedy of a code is not part of the message, and is not shown.
  const own = problem === message || FLAG.test(error.remedy ?? '') ? undefined : error.remedy;
  const remedy = REMEDIES[`${code} ${field}`] ?? REMEDIES[code] ?? own;
  return new ZkraftError(code, inTerms(problem).split('\n'), { field, details, remedy: remedy && inTerms(remedy) });
}
