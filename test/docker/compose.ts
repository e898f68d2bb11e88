/** Parses Compose files, resolving YAML merge keys and variable defaults. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

export const COMPOSE = 'docker/compose.yaml';
export const MONITORING = 'docker/compose.monitoring.yaml';

export interface Service {
  readonly image: string;
  readonly build?: { readonly context: string; readonly dockerfile: string; readonly target: string };
  readonly user?: string;
  readonly restart?: string;
  readonly read_only?: boolean;
  readonly init?: boolean;
  readonly tmpfs?: readonly string[];
  readonly privileged?: boolean;
  readonly cap_add?: readonly string[];
  readonly cap_drop?: readonly string[];
  readonly security_opt?: readonly string[];
  readonly stop_grace_period?: string;
  readonly command?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly secrets?: readonly (string | { readonly source: string; readonly target: string })[];
  readonly volumes?: readonly string[];
  readonly ports?: readonly string[];
  readonly networks?: readonly string[];
  readonly network_mode?: string;
  readonly healthcheck?: { readonly test?: readonly string[]; readonly disable?: boolean };
  readonly depends_on?: Readonly<Record<string, { readonly condition: string }>>;
  readonly deploy?: { readonly resources?: { readonly limits?: Readonly<Record<string, unknown>> } };
}

export interface Compose {
  readonly services: Readonly<Record<string, Service>>;
  readonly networks: Readonly<Record<string, { readonly internal?: boolean } | null>>;
  readonly volumes: Readonly<Record<string, unknown>>;
  readonly secrets: Readonly<Record<string, { readonly file: string }>>;
}

/** Reads a Compose file and replaces each variable with its default value. */
export const composeText = (path: string): string =>
  readFileSync(join(PACKAGE_ROOT, path), 'utf8').replaceAll(/\$\{\w+:-([^}]*)\}/g, '$1');

export const readCompose = (path = COMPOSE): Compose => parse(composeText(path), { merge: true }) as Compose;

export interface Published {
  readonly host: string;
  readonly published: number;
  readonly target: number;
}

export const portsOf = (service: Service): Published[] =>
  (service.ports ?? []).map((text) => {
    const [target = '', published = '', ...host] = text.split(':').reverse();
    return { host: host.reverse().join(':'), published: Number(published), target: Number(target) };
  });

/** For each secret of a service, maps the path in the container to the file on the host. */
export const secretsOf = ({ secrets }: Compose, service: Service): Map<string, string> =>
  new Map(
    (service.secrets ?? []).map((entry) => {
      const { source, target } = typeof entry === 'string' ? { source: entry, target: entry } : entry;
      return [`/run/secrets/${target}`, secrets[source]?.file ?? `undeclared secret ${source}`];
    }),
  );

/** Returns the services that use a zkraft image. */
export const zkraftServices = (compose: Compose): [string, Service][] =>
  Object.entries(compose.services).filter(([, { image }]) => image.startsWith('zkraft-'));
