/**
 * Translates the positions in stack traces to the TypeScript sources. Unlike `--enable-source-maps`, this covers every
 * thread and process whose output reaches the runner, and does not make each of them read all maps when it starts.
 */
import { existsSync, readFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import { dirname, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const POSITION = /(?<=\(|\bat (?:async )?)((?:file:\/\/)?\/[^:\n]+\.[cm]?js)(?:\?file=\d+)?:(\d+):(\d+)/g;

const maps = new Map<string, SourceMap>();

export function withSourcePositions(text: string): string {
  return text.replaceAll(POSITION, (position, file: string, line: string, column: string) => {
    const path = `${file.startsWith('file:') ? fileURLToPath(file) : file}.map`;
    if (!existsSync(path)) return position;
    const map = maps.get(path) ?? new SourceMap(JSON.parse(readFileSync(path, 'utf8')));
    maps.set(path, map);
    const entry = map.findEntry(Number(line) - 1, Number(column) - 1);
    if (!('originalSource' in entry) || !entry.originalSource) return position;
    return `${resolve(dirname(path), entry.originalSource)}:${entry.originalLine + 1}:${entry.originalColumn + 1}`;
  });
}
