/** The type of a WebAssembly file that scripts/bundle.mjs embeds in a bundle. */
declare module '*.wasm' {
  const bytes: Uint8Array;
  export default bytes;
}

/** The type of a WebAssembly file that an edge platform compiles. */
declare module '*.wasm?module' {
  const module: WebAssembly.Module;
  export default module;
}
