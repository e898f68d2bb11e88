import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { pages } from '../../scripts/docs/generate.ts';
import { ERROR_TABLE, PACKAGE_ROOT } from '../../src/common/index.ts';
import { SETTING_KEYS } from '../../src/config/index.ts';
import { filesUnder, read, sourceFiles, withoutComments } from './source-tree.ts';

const files = sourceFiles();
const markdown = [
  ...['README.md', 'ARCHITECTURE.md', 'CONTRIBUTING.md', 'CHANGELOG.md', 'SECURITY.md'],
  ...['docs', 'src', 'kernels', 'circuits', 'proto', 'bench', 'docker', 'test', 'examples'].flatMap((directory) =>
    filesUnder(directory, '.md'),
  ),
];

describe('reference pages', () => {
  it('the committed reference pages match the output of npm run gen', async () => {
    for (const [path, text] of await pages()) assert.equal(read(path), text, `${path} is stale`);
  });
});

describe('error table', () => {
  it('every error code is used in the source', () => {
    const used = files.filter((file) => file.path !== 'src/common/core/error-table.ts').map((file) => file.text);
    const dead = Object.keys(ERROR_TABLE).filter((code) => !used.some((text) => text.includes(`'${code}'`)));
    assert.deepEqual(dead, []);
  });
});

describe('settings table', () => {
  it('every setting is read outside src/config', () => {
    const readers = files.filter((file) => /^src\/(?!config\/)/.test(file.path)).map((file) => file.text);
    const unread = SETTING_KEYS.filter((key) => !readers.some((text) => text.includes(`'${key}'`)));
    assert.deepEqual(unread, []);
  });
});

describe('documentation links', () => {
  it('every relative Markdown link points to an existing file and, if it has an anchor, to an existing heading', () => {
    const broken = markdown.flatMap((path) =>
      [...read(path).matchAll(/\]\(([^)\s]+)\)/g)]
        .map((match) => match[1] as string)
        .filter((link) => !/^(https?:|mailto:)/.test(link))
        .filter((link) => {
          const [file = '', anchor] = link.split('#');
          const target = file === '' ? path : join(dirname(path), file);
          if (!existsSync(join(PACKAGE_ROOT, target))) return true;
          if (anchor === undefined || !target.endsWith('.md')) return false;
          return !headings(read(target)).includes(anchor);
        })
        .map((link) => `${path}: ${link}`),
    );
    assert.deepEqual(broken, []);
  });

  it('every Markdown link that names a function points to the file that defines it', () => {
    const links = markdown.flatMap((page) =>
      [...read(page).matchAll(/\[`([\w.#]+)(?<!\.ts)`\]\(([^):\s]+\.ts)\)/g)].map(([, name = '', file = '']) => ({
        page,
        name,
        file: join(dirname(page), file),
      })),
    );
    assert.ok(links.some(({ page }) => page === 'ARCHITECTURE.md'));
    assert.deepEqual(
      links.filter(({ file, name }) => !defines(file, name)),
      [],
    );
  });

  it('every comment of the form "`name` in src/file" points to the file that defines the name', () => {
    // The comments of a migration are not checked, because it never changes.
    const paths = files.map(({ path }) => path);
    // A comment can continue on the next line before or after "in".
    const pattern = /`([\w.#]+)`[\s*/-]+in[\s*/-]+(src\/[\w/.-]+\.(?:ts|sql))/g;
    const references = paths.flatMap((path) =>
      [...read(path).matchAll(pattern)].map(([, name = '', file = '']) => ({ path, name, file })),
    );
    assert.ok(references.some(({ file }) => file.endsWith('.sql')));
    assert.deepEqual(
      references.filter(({ file, name }) => !defines(file, name)),
      [],
    );
  });

  it('every repository path and npm script mentioned in the documentation exists', () => {
    const scripts = Object.keys((JSON.parse(read('package.json')) as { scripts: object }).scripts);
    const offenders = markdown.flatMap((path) => [
      ...[...read(path).matchAll(/npm run (?:-s |--silent )?([a-z][a-z:-]*)/g)]
        .filter((match) => !scripts.includes(match[1] as string))
        .map((match) => `${path}: npm run ${match[1]}`),
      ...[...read(path).matchAll(/`((?:src|test|scripts|kernels|docs|circuits|proto|examples)\/[A-Za-z0-9_./-]+)`/g)]
        .filter((match) => !existsSync(join(PACKAGE_ROOT, match[1] as string)))
        .map((match) => `${path}: ${match[1]}`),
    ]);
    assert.deepEqual(offenders, []);
  });
});

/** Returns whether a file has the top-level declaration `name` or, for `Owner.member`, that member of `Owner`. */
function defines(file: string, name: string): boolean {
  if (!existsSync(join(PACKAGE_ROOT, file))) return false;
  const [owner, member] = name.split('.');
  const start = String.raw`^(export |CREATE (OR REPLACE )?)?(async )?(function\*?|class|const|interface|FUNCTION|TRIGGER) ${owner}\b`;
  // The formatter indents a declaration's body, and each member by one level.
  const declaration = new RegExp(String.raw`${start}.*(\n( .*)?$)*`, 'm').exec(withoutComments(read(file)))?.[0];
  if (declaration === undefined) return false;
  return member === undefined || new RegExp(String.raw`^ {2}(\w+ )*\*?${member}\b`, 'm').test(declaration);
}

const headings = (text: string): string[] =>
  [...text.matchAll(/^#+ (.*)$/gm)].map((match) =>
    (match[1] as string)
      .toLowerCase()
      .replaceAll(/[^a-z0-9 _-]/g, '')
      .replaceAll(' ', '-'),
  );
