/** Notices members of the libraries that no check uses, and globals that the libraries add. Load it before them. */
const assert = require('node:assert/strict');
const { runInNewContext } = require('node:vm');

/** The globals in which snarkjs keeps its curves. */
const CURVES = ['curve_bn128', 'curve_bls12381'];
const BUILT_INS = runInNewContext('Object.getOwnPropertyNames(globalThis)').filter((name) => /^[A-Z]/.test(name));
/** The properties that the language and module loaders give to objects. */
const IMPLICIT = ['constructor', 'prototype', 'length', 'name', '__esModule', 'default', 'module.exports'];

const namesOf = (value) => Object.getOwnPropertyNames(value ?? {});

/** Returns the names of the globals, and of the members of the built-in classes, which a polyfill would extend. */
function listGlobals() {
  const members = BUILT_INS.flatMap((name) =>
    [...namesOf(globalThis[name]), ...namesOf(globalThis[name]?.prototype)].map((member) => `${name}.${member}`),
  );
  return [...namesOf(globalThis), ...members];
}

/** happy-dom's global object inherits these, and Vitest's fake timers leave copies of them on the object itself. */
const TIMERS = [
  'setTimeout',
  'clearTimeout',
  'setInterval',
  'clearInterval',
  'setImmediate',
  'clearImmediate',
  'requestAnimationFrame',
  'cancelAnimationFrame',
];
const inherited = [...namesOf(Object.getPrototypeOf(globalThis)), ...TIMERS.filter((name) => name in globalThis)];
const allowedGlobals = new Set([...listGlobals(), ...inherited, ...CURVES]);

exports.assertNoAddedGlobals = () => {
  const added = listGlobals().filter((name) => !allowedGlobals.has(name));
  assert.deepEqual(added, [], `these globals were added: ${added.join(', ')}`);
};

/**
 * Runs `check(library, watch)`, and returns its result. `watch(object)` returns a stand-in for an object, and the library is
 * such a stand-in. Rejects unless the check has used every member of these objects.
 */
exports.useAll = async (library, check) => {
  const unusedSets = [];
  function watch(object, internalMembers = []) {
    const isInstance = typeof object === 'object' && !['Object', undefined].includes(object.constructor?.name);
    const members = [...namesOf(object), ...(isInstance ? namesOf(Object.getPrototypeOf(object)) : [])];
    const unused = new Set(members.filter((name) => ![...IMPLICIT, ...internalMembers].includes(name)));
    unusedSets.push(unused);
    function get(_, name) {
      unused.delete(name);
      const value = name in object ? object[name] : undefined;
      return isInstance && typeof value === 'function' ? value.bind(object) : value;
    }
    return new Proxy({}, { get });
  }
  const result = await check(watch(library), watch);
  const unused = unusedSets.flatMap((names) => [...names]);
  assert.deepEqual(unused, [], `no check uses ${unused.join(', ')}`);
  return result;
};
