/** Tests that the reference pages print shared text once, and that each section still leads to all that applies to it. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { commandPaths, commandsPage, helpText } from '../../scripts/docs/commands.ts';
import { type Document, fetchInlined, httpPage, withGateway } from '../../scripts/docs/http.ts';
import { anchorOf } from '../../scripts/docs/page.ts';
import { type ErrorCode, explainCode } from '../../src/common/index.ts';
import { read } from './source-tree.ts';

const unwrapped = (text: string): string => text.replaceAll(/\s+/g, ' ').trim();

function assertPrintedOnce(page: string, text: string): void {
  assert.equal(unwrapped(page).split(text).length - 1, 1, text);
}

/** Returns the text of each section of a page, by its anchor. */
const sectionsOf = (page: string): Map<string, string> =>
  new Map(page.split(/^#+ /m).map((text) => [anchorOf(text.slice(0, text.indexOf('\n'))), text]));

/** Returns the text of a section, followed by that of the shared entries to which it links. */
function withSharedEntries(sections: ReadonlyMap<string, string>, title: string): string {
  const own = sections.get(anchorOf(title)) ?? assert.fail(`${title} has no section`);
  const links = /^Shared \w+: .*/m.exec(own)?.[0].match(/(?<=\(#)[^)]+/g) ?? [];
  return [own, ...links.map((anchor) => sections.get(anchor))].join('\n');
}

describe('HTTP reference', async () => {
  const page = await httpPage();
  const sections = sectionsOf(page);
  const { paths }: Document = await withGateway(fetchInlined);
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, title: `${method} ${path}` })),
  );
  const common = [...page.matchAll(/^\| (\d{3}) \| `(\w+)`/gm)].map(([, status, code]) => ({ status, code }));

  it('a common error is explained once, and no operation lists it as its own', () => {
    assert.ok(common.some(({ code }) => code === 'unauthenticated'));
    for (const { status, code } of common) {
      assertPrintedOnce(page, explainCode(code as ErrorCode));
      assert.doesNotMatch(page, new RegExp(`^- ${status}: .*\`${code}\``, 'm'));
    }
  });

  it('a body field that the changes of a tree share is described once', () => {
    assertPrintedOnce(page, '| `expected_root` | body |');
  });

  it("an operation's own errors and the common errors that apply to it are exactly those of the OpenAPI document", () => {
    for (const { title, responses } of operations) {
      const section = sections.get(anchorOf(title)) ?? '';
      const own = [...section.matchAll(/^- ([45]\d\d): (.*)/gm)].flatMap(([, status, text = '']) =>
        [...text.matchAll(/`(\w+)`/g)].map(([, code]) => `${status} ${code}`),
      );
      const exceptions = /\(#common-errors\).*/.exec(section)?.[0] ?? assert.fail(`${title} lacks the common errors`);
      const linked = common.filter(({ code }) => !exceptions.includes(`\`${code}\``));
      const expected = Object.entries(responses).flatMap(([status, { 'x-error-codes': codes = [] }]) =>
        codes.map((code) => `${status} ${code}`),
      );
      assert.deepEqual(
        [...own, ...linked.map(({ status, code }) => `${status} ${code}`)].sort(),
        expected.sort(),
        title,
      );
    }
  });

  it("an operation's own and shared inputs are exactly its parameters and the fields of its body", () => {
    for (const { title, parameters = [], requestBody } of operations) {
      const fields = Object.entries(requestBody?.content['application/json']?.schema.properties ?? {});
      const inputs = [...parameters, ...fields.map(([name, field]) => ({ ...field, name, in: 'body' }))];
      const expected = inputs.map(({ name, in: place, description = '' }) => `${name} ${place} ${description}`);
      const rows = withSharedEntries(sections, title).matchAll(/^\| `(.+?)` \| (\w+) \| \w+ \| (.*) \|$/gm);
      const actual = [...rows].map((cells) => cells.slice(1).join(' ').replaceAll('\\|', '|'));
      assert.deepEqual(actual.sort(), expected.sort(), title);
    }
  });
});

describe('command reference', async () => {
  const page = await commandsPage();

  it('an option and a note that many commands have are printed once', () => {
    assertPrintedOnce(page, '--url Gateway URLs, comma-separated [env: ZKRAFT_URL]');
    assertPrintedOnce(page, 'use zkraft login or set ZKRAFT_API_KEY');
  });

  it("every option in a command's help can be reached from its section", async () => {
    const sections = sectionsOf(page);
    for (const words of await commandPaths()) {
      const title = ['zkraft', ...words].join(' ');
      const reachable = unwrapped(withSharedEntries(sections, title));
      const blocks = (await helpText([...words, '--help-all'])).split('\n\n');
      const options = blocks.find((block) => block.startsWith('Options:'))?.split(/\n(?= {2,6}-)/) ?? [];
      for (const option of options.slice(1)) assert.ok(reachable.includes(unwrapped(option)), `${title}: ${option}`);
    }
  });
});

describe('SDK reference', () => {
  // Generating this page is slow. docs.integration.test.ts checks that the committed page is up to date.
  const page = read('docs/reference/sdk.md');

  it('the comment of a field that many types have is printed once', () => {
    assertPrintedOnce(page, 'Request ID, also in the X-Request-ID header');
  });

  it("every field comment of the API's types can be reached from the section of its type", () => {
    const sections = sectionsOf(page);
    const withoutStars = (text: string): string => unwrapped(text.replaceAll(/^ +\* /gm, ''));
    const declarations = [...read('src/client/api-types.ts').matchAll(/^export interface (\w+) \{\n[\s\S]*?^\}/gm)];
    const documented = declarations.filter(([, name]) => page.includes(`\n### ${name}\n`));
    assert.ok(documented.some(([, name]) => name === 'TaskOrBatchFields'));
    for (const [code, name = ''] of documented) {
      const reachable = withoutStars(withSharedEntries(sections, name));
      for (const [, comment = ''] of code.matchAll(/\/\*\*([\s\S]*?)\*\//g)) {
        assert.ok(reachable.includes(withoutStars(comment)), `${name}: ${comment}`);
      }
    }
  });
});
