/** Tells from the text of a cell or a line what its author may have meant: a value, a missing value or a comment. */

export const ADDRESS = /^0x[0-9a-f]{40}$/i;

/** The errors of spreadsheet formulas: `#N/A`, `#REF!`, `#NAME?` and their translations. */
const FORMULA_ERROR =
  /^#([Nn]\/[Aa]\b.*|[¡¿]?\p{Lu}\S*[!?]|\p{Lu}+\/\p{Lu}+|NV|YOK|HIÁNYZIK|NEDOSTUPNÝ|NENÍ_K_DISPOZICI|GETTING_DATA|ERROR|Error)$/u;

/** LibreOffice has numbered errors too, and Google Sheets exports a formula that has not finished. */
export const isFormulaError = (cell: string): boolean =>
  FORMULA_ERROR.test(cell) || /^(Err:\d{3}|Loading(\.{3}|…))$/.test(cell);

/** Whether a cell is a decimal or hexadecimal number, perhaps with stray characters around it. */
export const isNumeral = (cell: string): boolean => /^\W*([0\\]x[0-9a-f]+|\d([\d.,]*\d)?)\W*$/i.test(cell);

/** Whether a cell is how spreadsheets, databases and programs write a missing value. */
export const isMissing = (cell: string): boolean =>
  /^(|-|n\/?a|null|nan|none|undefined|\\n)$/i.test(cell) || isFormulaError(cell);

export const isEnsName = (cell: string): boolean => /^[^\s@]+\.(eth|lens|xyz|com|org)$/i.test(cell);

/**
 * Whether a cell identifies a member instead of naming a column: it is a number or an address, also a malformed one, an ENS
 * name or an email address.
 */
export const isValueLike = (cell: string): boolean =>
  /^(0x|\\+x|[0-9a-f]{8,}$|[-+$]?\d[\d.,_ e+-]*$)/i.test(cell) ||
  (/\p{Nd}/u.test(cell) && !/\p{L}/u.test(cell)) ||
  (!/\s/.test(cell) && /0x[0-9a-f]{8}|[0-9a-z]{32}|.@[^@.]+\.\w/i.test(cell)) ||
  isEnsName(cell);

/** Whether a line has only separators and white space. */
export const isEmptyLine = (line: string): boolean => /^[\s,;]*$/.test(line);

/** Whether the cells of a row are 0, 1, 2 and so on. pandas writes such a header if the columns have no names. */
export const countsColumns = (cells: unknown): boolean =>
  Array.isArray(cells) && cells.length > 1 && cells.every((cell, i) => cell === String(i));

/**
 * Whether a trimmed line is a comment. In a table, a row can begin with `#` too, so a comment that holds the `delimiter`
 * needs a space after its `#`, and no value after the delimiter.
 */
export function isComment(line: string, delimiter?: string): boolean {
  // A numbered list has lines such as `#1 0xab`.
  if (!line.startsWith('#') || /^#\d+\W+0x/i.test(line)) return false;
  if (isFormulaError((/^[^,;\t]*/.exec(line) as string[])[0] as string)) return false;
  const [, ...others] = delimiter === undefined ? [] : line.split(delimiter);
  const isValue = (cell: string): boolean => isValueLike(cell.replaceAll('"', '').trim());
  return others.length === 0 || (line.startsWith('# ') && !others.some(isValue));
}

/** Whether a comment may be a member that was commented out: it has only a number, or it begins with a hexadecimal one. */
export const startsWithValue = (comment: string): boolean => /^#+\s*"?(0x[0-9a-f]+|\d+"?\s*($|[,;\t#]))/i.test(comment);
