/** Parses docker/Dockerfile into stages and computes the image configuration of a target. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Copy, DockerfileParser, type Instruction } from 'dockerfile-ast';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

export const DOCKERFILE = 'docker/Dockerfile';

export interface CopyLine {
  /** The stage to copy from, or undefined if the files come from the build context. */
  readonly from: string | undefined;
  readonly sources: readonly string[];
  readonly target: string;
}

export interface Stage {
  readonly name: string;
  /** Name of the parent stage or base image. Build arguments in the name are replaced with their values. */
  readonly from: string;
  readonly instructions: readonly Instruction[];
}

/** The configuration of a target, including instructions inherited from its parent stages. */
export interface Image {
  readonly base: string;
  readonly user: string;
  readonly workdir: string;
  readonly entrypoint: readonly string[];
  readonly cmd: readonly string[];
  readonly healthcheck: readonly string[];
  readonly stopSignal: string;
  readonly env: Readonly<Record<string, string>>;
  readonly labels: Readonly<Record<string, string>>;
  readonly ports: readonly number[];
  readonly copies: readonly CopyLine[];
}

export function readStages(text = readFileSync(join(PACKAGE_ROOT, DOCKERFILE), 'utf8')): Stage[] {
  const file = DockerfileParser.parse(text);
  const args = new Map(
    file.getInitialARGs().map((arg) => [arg.getProperty()?.getName(), arg.getProperty()?.getValue()]),
  );
  const stages: { name: string; from: string; instructions: Instruction[] }[] = [];
  for (const instruction of file.getInstructions()) {
    if (instruction.getKeyword() === 'FROM') {
      const [image = '', as, name = ''] = words(instruction);
      const from = image.replace(/\$\{(\w+)\}/g, (_, arg: string) => args.get(arg) ?? '');
      stages.push({ name: as?.toUpperCase() === 'AS' ? name : '', from, instructions: [] });
    } else stages.at(-1)?.instructions.push(instruction);
  }
  return stages;
}

export function imageOf(target: string, stages = readStages()): Image {
  const line: Stage[] = [];
  for (let name = target; ; ) {
    const stage = stages.find((entry) => entry.name === name);
    if (stage === undefined) break;
    line.unshift(stage);
    name = stage.from;
  }
  const all = line.flatMap(({ instructions }) => instructions);
  const last = (keyword: string): Instruction | undefined => all.findLast((entry) => entry.getKeyword() === keyword);
  const pairs = (keyword: string): Record<string, string> =>
    Object.fromEntries(all.filter((entry) => entry.getKeyword() === keyword).flatMap((entry) => pairsOf(entry)));
  return {
    base: line[0]?.from ?? '',
    user: last('USER')?.getArgumentsContent() ?? '',
    workdir: last('WORKDIR')?.getArgumentsContent() ?? '',
    entrypoint: jsonOf(last('ENTRYPOINT')),
    cmd: jsonOf(last('CMD')),
    healthcheck: jsonOf(last('HEALTHCHECK')),
    stopSignal: last('STOPSIGNAL')?.getArgumentsContent() ?? '',
    env: pairs('ENV'),
    labels: pairs('LABEL'),
    ports: all.filter((entry) => entry.getKeyword() === 'EXPOSE').flatMap((entry) => words(entry).map(Number)),
    copies: all.filter((entry) => entry.getKeyword() === 'COPY').map(copyOf),
  };
}

export function copyOf(instruction: Instruction): CopyLine {
  const paths = words(instruction);
  const from = (instruction as Copy).getFromFlag()?.getValue() ?? undefined;
  return { from, sources: paths.slice(0, -1), target: paths.at(-1) ?? '' };
}

/** Returns an instruction's arguments, without flags. */
export const words = (instruction: Instruction): string[] =>
  instruction.getArguments().map((argument) => argument.getValue());

/** Returns the JSON array of an exec-form instruction, or an empty array for a shell-form or missing instruction. */
function jsonOf(instruction: Instruction | undefined): string[] {
  const json = /\[.*\]$/s.exec(instruction?.getArgumentsContent()?.trim() ?? '')?.[0];
  return json === undefined ? [] : (JSON.parse(json) as string[]);
}

/** Parses the `key=value` pairs of an ENV or LABEL instruction. */
function pairsOf(instruction: Instruction): [string, string][] {
  const text = (instruction.getArgumentsContent() ?? '').replaceAll(/\\\n/g, ' ');
  return [...text.matchAll(/([\w.-]+)=(?:"([^"]*)"|(\S+))/g)].map((match) => [
    match[1] ?? '',
    match[2] ?? match[3] ?? '',
  ]);
}
