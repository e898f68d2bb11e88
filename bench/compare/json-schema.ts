/** TypeBox's validator. The build includes the library in this module. */
export { Errors as schemaErrors } from 'typebox/schema';
