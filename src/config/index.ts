/** The settings table and the configuration loader. See README.md. */
export { envOf, settingVariables } from './environment.ts';
export * from './load.ts';
export { findPathViolation } from './schema.ts';
export * from './table.ts';
export { parseYaml } from './yaml.ts';
