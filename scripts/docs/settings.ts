/** Generates the settings reference. */
import { envOf, flagOf, SETTING_KEYS, SETTINGS, type Setting, sectionOf } from '../../src/config/index.ts';
import { page, table } from './page.ts';

export function settingsPage(): string {
  const sections = [...new Set(SETTING_KEYS.map(sectionOf))];
  return page('Settings', '`src/config/table.ts`', [
    'Precedence, highest first: flag, environment variable, YAML file (`--config FILE` or `ZKRAFT_CONFIG`), default. An',
    'unknown key or invalid value stops startup with an error. `--print-config` shows the effective configuration.',
    '',
    'Every variable starts with `ZKRAFT_`; some settings also have the unprefixed variables that are listed after it. A variable',
    'that starts like those of a section (such as `ZKRAFT_AUTH_`) but names no setting is an error. The variables with which',
    'Kubernetes describes services, such as `DATABASE_PORT=tcp://...`, are ignored.',
    '',
    'Every flag of a setting takes a value, as in `--cors-enabled true`.',
    'Write durations as `50ms`, `1s`, `5m` or `2h`. Lists are comma-separated in flags and environment variables, and',
    'sequences in YAML. To read a secret from a file, append `_FILE` to the name of its variable and set that variable to the path,',
    'or append `_file` to its key in YAML. In YAML, the path in a key that ends in `_file` is relative to the settings file.',
    'In a file that holds a database URL, `sslrootcert` is relative to that file. The file of a secret cannot be a pipe.',
    'A path cannot begin with `~` or hold a control character. YAML may use up to 100 aliases of its settings and sections, also with the merge key `<<`.',
    'A settings file, a secret and a PEM file have at most 1 MiB each, in [UTF-8 or UTF-16](files.md).',
    '',
    ...sections.flatMap((section) => [
      `## ${section}`,
      '',
      ...table(
        ['key', 'default', 'environment', 'meaning'],
        SETTING_KEYS.filter((key) => sectionOf(key) === section).map((key) => {
          const row = SETTINGS[key] as Setting;
          return [
            `\`${key}\``,
            row.secret ? 'none (secret)' : `\`${JSON.stringify(row.default)}\``,
            envOf(key)
              .map((name) => `\`${name}\``)
              .join(', '),
            `${row.text} Flag: \`--${flagOf(key)}\`.`,
          ];
        }),
      ),
    ]),
  ]);
}
