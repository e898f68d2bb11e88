/** Explains why the value of a cell is not a number. Errors quote no value. */
import { ZkraftError } from '../core/errors.ts';
import { isEnsName, isFormulaError, isMissing } from './cell-kinds.ts';

type Fault = readonly [matches: (text: string) => boolean, problem: string, remedy: string];

const has = (pattern: RegExp) => (text: string) => pattern.test(text);
const FILL = 'write the value, or delete the row';
export const TEXT_REMEDY = 'correct it or delete the row; to use text in a leaf, hash it first';
const RETYPE = 'type the value again';

/** The first fault that matches is the cause. */
const FAULTS: readonly Fault[] = [
  [(text) => text === '', 'is empty', FILL],
  [has(/^\d+(\ufffd\d{3})+$/), 'has a thousands separator', 'write it as an integer'],
  [has(/\ufffd/), 'has a byte that is not UTF-8', `${RETYPE}, and save the file as UTF-8`],
  [has(/\0/), 'has a NUL character', 'remove it, or save the file as UTF-8 if it is in UTF-16 or UTF-32'],
  [has(/^\s|\s$/), 'has white space around it', 'remove that'],
  [isFormulaError, 'is the error of a spreadsheet formula', 'correct the formula, or delete the row'],
  [isMissing, 'marks a missing value', FILL],
  [
    has(/^(\[.*\]|\{.*\})$/s),
    'is JSON inside a string',
    'if it is the export of a tree, save that text as a file of its own',
  ],
  [
    has(/^\d+([.,]\d+)?e[+-]?\d{1,3}$/i),
    'is in scientific notation, so a spreadsheet or another program has probably rounded it',
    'export the column again as text',
  ],
  [
    has(/^\d+([.,]\d+|[\s'’_]\d{3})+$/),
    'has a decimal point or a thousands separator',
    'write it as an integer, such as an amount in the smallest unit of the token',
  ],
  [has(/^(?=.*[a-f])[0-9a-f]{40,64}$/i), 'looks hexadecimal but lacks 0x', 'put 0x before it'],
  [has(/^(\p{Sc}\s*[\d.,]+|[\d.,]+\s*(\p{Sc}|%|\p{Lu}{3,5}))$/u), 'has a currency or a unit', 'write only the integer'],
  [
    has(/^\/\/|^#|[\s,;](#|\/\/)/),
    'has a comment',
    'put the comment on a line of its own, or delete the row if it is commented out',
  ],
  [has(/^['"`‘’“”]+(0x|\d)/), 'begins with an apostrophe or a quote', 'remove it'],
  [
    has(/^(0x[0-9a-f]+|\d+)[\s,;|]+\S/i),
    'holds a space or a separator',
    'put each value on a line of its own, or separate columns with commas, semicolons or tabs',
  ],
  [isEnsName, 'is an ENS name', 'replace it with its address'],
  [
    (text) => /[^\0-\x7f]/.test(text) && /^(0\P{ASCII}|0x|\p{Nd}+$)/u.test(text),
    'has a letter or a digit that is not ASCII',
    RETYPE,
  ],
  [(text) => /\p{L}/u.test(text) && !/^(0x|\$)/i.test(text), 'is text, not a number', TEXT_REMEDY],
];

/** Returns the error for a `value` that a check has refused with `thrown`. `subject` names the cell. */
export function explainCell(thrown: unknown, value: unknown, subject: string): Pick<ZkraftError, 'problem' | 'remedy'> {
  const text = value ?? '';
  if (typeof text !== 'string') return ZkraftError.from(thrown);
  const invisible = /[^\P{C}\s\0]|\p{Default_Ignorable_Code_Point}/u.exec(text);
  if (invisible) {
    const code = (invisible[0].codePointAt(0) as number).toString(16).toUpperCase().padStart(4, '0');
    const problem = `${subject} has the invisible character U+${code} at position ${invisible.index + 1}`;
    return { problem, remedy: `delete it, or ${RETYPE}` };
  }
  const [, problem, remedy] = FAULTS.find(([matches]) => matches(text)) ?? [];
  return problem ? { problem: `${subject} ${problem}`, remedy } : ZkraftError.from(thrown);
}
