/** Rewords the errors whose text is written for the command line or the HTTP API, so that they name what the console offers. */
import { type ErrorCode, ZkraftError } from '../client/index.ts';
import { inLocalTime, labelOf } from './format.ts';

/** The `field` of an error that is a question to the user. */
export const QUESTION = 'question';

/** Texts for a code, or for a code with a field. */
type Texts = Partial<Record<ErrorCode | `${ErrorCode} ${string}`, string>>;

/** The titles of the codes whose names mean nothing on a page. */
const TITLES: Texts = {
  [`usage ${QUESTION}`]: 'Confirmation needed',
  usage: 'Check the form',
  invalid_request: 'Invalid value',
  invalid_task_id: 'Invalid task ID',
  'invalid_task_id prefix': 'No single task matches',
  file_invalid: 'Invalid file',
  task_not_completed: 'No proof',
  tree_syncing: 'Unfinished import',
  tree_version_conflict: 'Conflict with the tree',
  internal: 'Unexpected error',
};

const NUMBER = 'a decimal or 0x hexadecimal number below the order of the BN254 scalar field';
const inAddress = (part: string, remedy: string): string =>
  `the address of this page has an invalid ${part}; ${remedy}`;
const inFilter = (label: string): string => inAddress(`"${label}"`, 'select "Clear filters"');

/** Whole messages, for the fields whose rules the gateway states in terms of the HTTP API. */
const MESSAGES: Texts = {
  'invalid_task_id prefix':
    'enter KEY=VALUE, or the start of one task ID, with at least 8 characters. To find the tasks of a tree or a circuit, use the filters',
  'invalid_task_id id': inAddress('task ID', 'search for the task on "Tasks"'),
  'invalid_request metadata':
    'in KEY=VALUE, the key has 1 to 64 letters, digits or characters from _.:/-, and the value has at most 256 bytes',
  'invalid_request status': inFilter('Status'),
  'invalid_request circuit_id': inFilter('Circuit'),
  'invalid_request circuit_version': inFilter('Version'),
  'invalid_request tree_id': inFilter('Tree'),
  'invalid_request cursor': inAddress('position in the list', 'open the list again from the menu'),
  'invalid_request version': inAddress('version', 'open the circuit from "Circuits"'),
  'invalid_request name':
    'a name has 1 to 64 letters, digits, dots, hyphens and underscores, starts with a letter or digit, and does not look like an ID',
  'invalid_request root': `"Root" must be ${NUMBER}`,
  'invalid_external_hash external_hash': `"External hash" must be ${NUMBER}`,
  circuit_not_found: 'the network has no such circuit or version; select one from "Circuits"',
  tree_not_found: 'you have no tree with this name or ID; it may have been deleted',
};

/** The console's remedies, which follow the error's own problem. */
const REMEDIES: Texts = {
  worker_not_found: 'select one from "Workers"',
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

/** The labels of the fields with which a message can start. Further on, such a word can be the name of a file's column. */
const LABELS: Readonly<Record<string, string>> = {
  start: `"Index of the file's first leaf"`,
  leaf_index: '"Leaf index"',
  external_hash: '"External hash"',
  zero_value: '"Zero value"',
};

/** A remedy of the gateway that has a flag cannot be followed here. It is omitted if `REMEDIES` has no replacement. */
const FLAG = /(^|\s|\()--[a-z]/;

const inTerms = (text: string): string =>
  inLocalTime(text).replaceAll(FIELDS, (field) => TERMS[field as keyof typeof TERMS]);

/** Looks up an error. A part of a field, such as `metadata.order`, has the text of that field. */
const textOf = (texts: Texts, { code, field }: ZkraftError): string | undefined =>
  texts[`${code} ${field?.split('.')[0]}`] ?? texts[code];

export const titleOf = (error: ZkraftError): string => textOf(TITLES, error) ?? labelOf(error.code);

/** Returns whether the same request can succeed later. An unexpected failure of the gateway can be temporary too. */
export const canRetry = (error: ZkraftError): boolean => error.retryable || error.code === 'internal';

/** Returns the problem, with the label of its field if it starts with that field. */
function problemOf({ field = '', problem }: ZkraftError): string {
  const label = Object.hasOwn(LABELS, field) ? LABELS[field] : field.replace(/^leaves\[(\d+)\]$/, 'leaf $1');
  return problem.startsWith(`${field} `) ? label + problem.slice(field.length) : problem;
}

/** Converts a thrown value to the error that the console shows. */
export function consoleError(thrown: unknown): ZkraftError {
  const error = ZkraftError.from(thrown);
  const { code, field, details, message, problem } = error;
  const whole = textOf(MESSAGES, error);
  if (whole !== undefined) return new ZkraftError(code, whole, { field, details });
  // The general remedy of a code is not part of the message, and is not shown.
  const own = problem === message || FLAG.test(error.remedy ?? '') ? undefined : error.remedy;
  const remedy = textOf(REMEDIES, error) ?? own;
  const lines = inTerms(problemOf(error)).split('\n');
  return new ZkraftError(code, lines, { field, details, remedy: remedy && inTerms(remedy) });
}
