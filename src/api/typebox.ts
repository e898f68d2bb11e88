/** TypeBox. The build includes the library in this module, because Node would otherwise load its 700 files one by one. */
export type { Static, TObject, TObjectOptions, TProperties, TSchema } from 'typebox';
export { default as Type } from 'typebox';
