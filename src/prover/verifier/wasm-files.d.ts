/** The type of a WebAssembly file that scripts/bundle.mjs embeds in a bundle. */
declare module '*.wasm' {
  const bytes: Uint8Array;
  export default bytes;
}
