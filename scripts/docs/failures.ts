/** Renders the table of failures into the coordinator's design note, whose other text is written by hand. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { FAILURES, type FailureRule } from '../../src/tasks/index.ts';
import { groupBy, table } from './page.ts';

export const DESIGN_NOTE = 'docs/design/coordinator.md';

const START = '<!-- Generated from src/tasks/faults.ts by `npm run gen`. Do not edit. -->';
const END = '<!-- End of the generated table. -->';

const EFFECTS: Readonly<Record<Exclude<keyof FailureRule, 'fault'>, string>> = {
  testsBackend: 'backend test',
  deadline: 'longer deadline',
  runsAlone: 'runs alone',
  isUntried: 'untried',
  isCrash: 'crash',
  chargesOwner: 'owner pays',
  maySuspendCircuit: 'may suspend',
  checksFiles: 'file check',
};

function effectsOf(rule: FailureRule): string {
  const effects = Object.entries(EFFECTS).filter(([name]) => name in rule);
  return effects.map(([, text]) => text).join(', ');
}

export function designNote(): string {
  const groups = groupBy(Object.entries(FAILURES), ([, rule]) => `${rule.fault} ${effectsOf(rule)}`);
  const rows = [...groups.values()].map((group) => {
    const [[, rule]] = group;
    return [group.map(([code]) => `\`${code}\``).join(', '), `\`${rule.fault}\``, effectsOf(rule) || 'none'];
  });
  const text = readFileSync(join(PACKAGE_ROOT, DESIGN_NOTE), 'utf8');
  const [before] = text.split(START);
  const [, after] = text.split(END);
  if (after === undefined || before === text)
    throw new Error(`${DESIGN_NOTE} lacks the markers of its generated table`);
  return [`${before}${START}`, '', ...table(['Error code', 'Fault', 'Further effects'], rows), `${END}${after}`].join(
    '\n',
  );
}
