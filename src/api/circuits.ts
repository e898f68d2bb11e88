/** Request and response schemas of the routes under /api/v1/circuits and /api/v1/registrations. */

import { DECLARATIONS_MAX } from '../common/index.ts';
import { CIRCUIT_ID, PUBLIC_SIGNALS_MAX } from '../prover/internal.ts';
import {
  closed,
  DIGEST,
  duration,
  g1,
  g2,
  guard,
  nextCursor,
  nullable,
  pageCursor,
  pageLimit,
  poolName,
  ptauFile,
  successResponse,
  time,
  trustedSetup,
  VERSION_PREFIX,
  variants,
} from './common.ts';
import { type Static, Type } from './typebox.ts';

const CIRCUIT_STATUSES = ['ready', 'suspended', 'retired'] as const;
export type CircuitStatus = (typeof CIRCUIT_STATUSES)[number];
const REGISTRATION_STATUSES = ['pending', 'validating', 'ready', 'failed', 'cancelled'] as const;
export type RegistrationStatus = (typeof REGISTRATION_STATUSES)[number];

const digest = (description: string) => Type.String({ pattern: DIGEST, description });
const version = (more = '') =>
  Type.String({
    pattern: VERSION_PREFIX,
    description: `a circuit_version, or at least its first 4 lower-case hexadecimal digits${more}`,
  });
const upload = (file: string) => digest(`the SHA-256 of the uploaded ${file}, as 64 lower-case hexadecimal digits`);

export const circuitParams = Type.Object({
  id: Type.String({
    pattern: '^[A-Za-z0-9._-]{1,64}$',
    'x-error-code': 'circuit_not_found',
    description: 'a circuit id, such as merkle-8; GET /api/v1/circuits lists the available circuits',
  }),
});

export const versionQuery = Type.Object(
  { version: Type.Optional(version('; if omitted, the default version')) },
  closed,
);

export const verifierQuery = Type.Object(
  {
    ...versionQuery.properties,
    allow_single_party_keys: Type.Optional(
      Type.Enum(['true', 'false'], {
        description: 'unless true, the contract of a single-party key deploys only on the chain IDs 31337 and 1337',
      }),
    ),
  },
  closed,
);

export const versionParams = Type.Object({
  ...circuitParams.properties,
  digest: version(),
});

export const fileParams = Type.Object({
  ...circuitParams.properties,
  file: Type.Enum(['zkey', 'wasm', 'r1cs', 'wire_names', 'manifest'], {
    description: 'the file to download: zkey, wasm, r1cs, wire_names (of a built-in circuit) or manifest',
  }),
});

export const listQuery = Type.Object(
  {
    limit: pageLimit('circuits', 100),
    cursor: pageCursor(CIRCUIT_ID.source),
  },
  closed,
);

export const activateBody = Type.Object(
  {
    expected_default: guard(
      version('; if a third version has become the default in its place, the activation fails with circuit_in_use'),
    ),
  },
  { ...closed, examples: [{ expected_default: 'ab51fafa' }] },
);

export const settingsBody = Type.Object(
  { pool: nullable(poolName('a pool'), 'the pool of your later tasks that name none, or null for any worker') },
  { title: 'CircuitSettings', ...closed, examples: [{ pool: 'gpu' }] },
);

export const suspendBody = Type.Object(
  {
    reason: Type.Optional(
      Type.String({
        pattern: '^[^\\x00-\\x1f\\x7f-\\x9f]{1,256}$',
        description: 'the reason to show to submitters, as one line of 1 to 256 characters',
      }),
    ),
  },
  { ...closed, examples: [{ reason: 'the circuit is under review' }] },
);

const preload = Type.Object(
  {
    workers_pending: Type.Integer({ description: 'workers that have yet to load it' }),
    workers_failed: Type.Integer({ description: 'pending workers whose last attempt failed' }),
    workers_without_room: Type.Integer({ description: 'workers that will load it only for its first task' }),
  },
  { title: 'CircuitPreload' },
);

const versionFields = {
  circuit_version: Type.String({ description: "SHA-256 of the version's manifest, which lists its files" }),
  status: Type.Enum([...CIRCUIT_STATUSES], {
    title: 'CircuitStatus',
    description: 'only a ready version accepts new tasks',
  }),
  is_default: Type.Boolean({ description: 'whether tasks without a circuit_version use this version' }),
  trusted_setup: trustedSetup,
  ptau_file: ptauFile,
  verification_key_id: Type.String({ description: 'SHA-256 of the verification key' }),
  created_at: time('time at which the version was added'),
  workers_loaded: nullable(Type.Integer(), 'number of workers that have its key loaded; null without a leader'),
  preload: Type.Optional(
    nullable(preload, 'present while workers are asked to load the version; null until the leader has counted them'),
  ),
};

const file = Type.Object(
  { digest: Type.String({ description: 'SHA-256 of the file' }), bytes: Type.Integer() },
  { title: 'StoredFile' },
);

const circuit = Type.Object(
  {
    circuit_id: Type.String(),
    circuit_type: Type.String(),
    built_in: Type.Boolean({ description: 'whether every owner can use the circuit' }),
    ...versionFields,
    suspended_reason: Type.Optional(Type.String()),
    depth: Type.Optional(Type.Integer()),
    proof_system: Type.String(),
    curve: Type.String(),
    setup_check: Type.String({
      description: 'made-here (generated by zkraft), verified (against the r1cs and powers-of-tau files) or unverified',
    }),
    contributions: Type.Optional(Type.Integer({ description: 'number of contributions that the proving key records' })),
    ptau_digest: Type.Optional(
      Type.String({ description: 'SHA-256 of the powers-of-tau file against which the key was verified' }),
    ),
    ceremony_ptau: Type.Object(
      {
        power: Type.Integer({ description: 'the circuit needs at least 2^power powers of tau' }),
        name: Type.String(),
        url: Type.String({ description: 'one address of the file; any copy with the same hash is as good' }),
        blake2b: Type.String({ description: 'BLAKE2b-512 of the file, in hexadecimal' }),
        alternative: Type.Optional(
          Type.Object(
            {
              name: Type.String(),
              url: Type.String(),
              sha256: Type.String({ description: 'SHA-256 of the file, in hexadecimal' }),
            },
            {
              description:
                'a ppot_0080 file from another host, from which a ceremony can start instead; absent above the power 24',
            },
          ),
        ),
      },
      { description: 'the smallest public Hermez file from which a ceremony for this circuit can start' },
    ),
    inputs: Type.Optional(
      Type.Array(
        Type.Object({
          name: Type.Optional(Type.String({ description: 'absent if the registration did not supply the name' })),
          length: Type.Integer({ description: 'number of values' }),
          dimensions: Type.Optional(
            Type.Array(Type.Integer(), { description: 'declared sizes of an array, if known' }),
          ),
          public: Type.Boolean(),
        }),
        { description: 'the signals of a complete input; absent for a built-in circuit, and if they are unknown' },
      ),
    ),
    public_signals: Type.Array(Type.String(), {
      description: 'names of the public signals, in order; public[N] if the name is unknown',
    }),
    signals: Type.Array(
      Type.Object({
        position: Type.Integer(),
        name: Type.String(),
        bound: Type.Boolean({
          description:
            'whether the coordinator checks this signal against the submitted input; a witness binds every signal',
        }),
      }),
    ),
    constraints: Type.Integer(),
    calculator_rewrite: Type.Enum(['applied', 'unrecognized', 'off', 'none'], {
      description:
        "whether zkraft's field routines replaced those of the witness calculator when the circuit was registered; off means that zkp.rewrite_calculators was false on the gateway, and none that the circuit has no calculator. Each worker follows its own value of that setting",
    }),
    cost: Type.Object({
      measured: Type.Boolean({
        description: "true if measured with a sample input, as CPU time; false if estimated from the circuit's size",
      }),
      witness_ms: Type.Number(),
      prove_ms: Type.Number({ description: 'proving time on one thread' }),
      load_ms: Type.Number(),
      key_bytes: Type.Number({ description: 'memory for the loaded key, once per worker' }),
      proof_bytes: Type.Number({ description: 'memory for each running proof' }),
      witness_bytes: Type.Number({ description: 'the part of proof_bytes that the witness calculator uses' }),
    }),
    timeout_ms: Type.Optional(Type.Integer({ description: 'time limit for computing one witness, if one was set' })),
    pool: Type.Optional(Type.String({ description: 'the pool of your tasks that name none, if you have set one' })),
    files: Type.Object(
      { zkey: file, wasm: Type.Optional(file), r1cs: Type.Optional(file) },
      { description: 'the files of the version; without wasm, it takes only witnesses' },
    ),
    manifest_id: Type.String({ description: 'the same value as circuit_version' }),
    verification_key_url: Type.String(),
    versions: Type.Array(Type.Object(versionFields, { title: 'CircuitVersion' }), {
      description: 'all versions of the circuit, newest first',
    }),
  },
  { title: 'Circuit', description: 'one version of a circuit' },
);

export type CircuitJson = Static<typeof circuit>;

export const circuitResponse = successResponse('The circuit version.', { circuit }, { title: 'CircuitResponse' });

export const circuitsResponse = successResponse(
  'The default version of each circuit, in ID order.',
  { circuits: Type.Array(circuit), next_cursor: nextCursor },
  { title: 'CircuitPage' },
);

export const removeResponse = successResponse('The circuit was removed.', { circuit_id: Type.String() });

/** Schema of the verification key, used only in the OpenAPI document. The route sends the published bytes unchanged. */
export const verificationKey = Type.Object(
  {
    protocol: Type.Literal('groth16'),
    curve: Type.Literal('bn128'),
    nPublic: Type.Integer(),
    vk_alpha_1: g1,
    vk_beta_2: g2,
    vk_gamma_2: g2,
    vk_delta_2: g2,
    IC: Type.Array(g1),
  },
  { description: 'the verification key, in snarkjs verification_key.json format', additionalProperties: true },
);

export const verifierResponse = {
  description: 'The source of the contract.',
  content: { 'text/plain': { schema: Type.String() } },
};

export const fileResponse = {
  description: 'The file. The ETag is its SHA-256.',
  content: { 'application/octet-stream': { schema: Type.String({ contentMediaType: 'application/octet-stream' }) } },
};

const stage = guard(
  Type.Boolean({ description: 'if true, an existing circuit keeps its default until the new version is activated' }),
);

const signalName = Type.String({ pattern: '^[A-Za-z_$][A-Za-z0-9_$.\\[\\]]{0,127}$' });

export const addBody = Type.Object(
  {
    circuit_id: Type.String({
      pattern: CIRCUIT_ID.source,
      description:
        '1 to 63 characters from [A-Za-z0-9._-], starting with a letter or digit, but not with the prefix of a built-in circuit, such as merkle-',
    }),
    files: Type.Object(
      {
        zkey: upload('proving key'),
        wasm: Type.Optional(upload('witness calculator')),
        r1cs: guard(upload('constraint system')),
        ptau: guard(upload('powers-of-tau file')),
      },
      {
        ...closed,
        description:
          'the digests of complete uploads: zkey, and optionally wasm, r1cs and ptau; without wasm, the circuit takes only witnesses',
      },
    ),
    signal_declarations: Type.Optional(
      Type.Array(signalName, {
        maxItems: DECLARATIONS_MAX,
        description:
          'the signals of the main component in the order of the .sym file (outputs, public inputs, private inputs), each with its array sizes, such as ["out", "grid[2][3]"]',
      }),
    ),
    public_inputs: Type.Optional(
      Type.Array(signalName, {
        maxItems: PUBLIC_SIGNALS_MAX,
        description: 'the names of the public input signals',
      }),
    ),
    sample_input: Type.Optional(
      Type.Object(
        {},
        {
          additionalProperties: true,
          'x-sdk-type': 'CircuitInput',
          description:
            "a satisfiable input in circom's JSON format, which names the inputs, and with which time and memory are measured",
        },
      ),
    ),
    sample_witness: Type.Optional(
      Type.String({
        contentEncoding: 'base64',
        description:
          'for a circuit without wasm, a valid .wtns file in base64, with which time and memory are measured',
      }),
    ),
    stage,
    timeout: Type.Optional(
      duration("the time limit for computing one witness, from 1s to 10m; by default derived from the circuit's cost"),
    ),
  },
  {
    title: 'AddCircuitBody',
    ...closed,
    examples: [{ circuit_id: 'multiplier', files: { zkey: 'a'.repeat(64), wasm: 'b'.repeat(64) } }],
  },
);

export const keyBody = Type.Object(
  { zkey: upload('proving key'), ptau: upload('powers-of-tau file'), stage },
  { title: 'SetCircuitKeyBody', ...closed },
);

const plannedFile = Type.Object(
  {
    bytes: Type.Integer({ minimum: 1, description: 'the file size' }),
    digest: Type.Optional(digest('the SHA-256 of the file, as 64 lower-case hexadecimal digits, if it is known')),
  },
  { title: 'PlannedFile', ...closed },
);

export const checkBody = Type.Object(
  {
    ...addBody.properties,
    files: Type.Partial(Type.Object({ zkey: plannedFile, wasm: plannedFile, r1cs: plannedFile, ptau: plannedFile }), {
      ...closed,
      description: 'the files that will be uploaded, as far as they are known',
    }),
    replaces_key: Type.Optional(
      Type.Boolean({
        description: 'true to check POST /api/v1/circuits/{id}/keys, which uses only stage and the files zkey and ptau',
      }),
    ),
  },
  {
    title: 'PlannedRegistration',
    ...closed,
    examples: [{ circuit_id: 'multiplier', files: { zkey: { bytes: 4096 } } }],
  },
);

export const checkResponse = successResponse(
  'The registration passed the checks. The fields are the limits with which only the contents of the files can be compared.',
  {
    validation_memory_bytes_max: Type.Integer({ description: 'the largest memory limit of a validator' }),
    witness_wires_max: Type.Integer({ description: 'the limit on the wires of a circuit without wasm' }),
    worker_memory_bytes: Type.Optional(
      Type.Integer({ description: 'the most memory that a worker offers to your tasks; absent if there is no worker' }),
    ),
  },
  { title: 'RegistrationLimits' },
);

export const publishBody = Type.Object(
  {
    manifest: digest('the SHA-256 of the uploaded manifest that zkraft setup wrote, which becomes the circuit_version'),
  },
  closed,
);

export const registrationParams = Type.Object({ id: Type.String({ description: 'a registration_id' }) });

export const registrationQuery = Type.Object(
  {
    wait: Type.Optional(duration('maximum time to wait for the registration to finish, such as 20s; capped at 30s')),
  },
  closed,
);

export const registrationResponse = successResponse(
  'The current state of the registration.',
  {
    registration_id: Type.String({ format: 'uuid' }),
    circuit_id: Type.String(),
    status: Type.Enum([...REGISTRATION_STATUSES], { description: 'ready, failed and cancelled are final' }),
    stage: Type.String({ description: 'the current step, for display' }),
    progress: Type.Number({ minimum: 0, maximum: 1, description: 'the completed fraction of the current step' }),
    circuit_version: Type.Optional(Type.String({ description: 'the resulting version, if the status is ready' })),
    error: Type.Optional(Type.String({ description: 'human-readable failure reason' })),
    code: Type.Optional(Type.String({ description: 'error code of the failure' })),
  },
  {
    title: 'Registration',
    ...variants({
      ReadyRegistration: {
        description: 'a registration whose files passed validation',
        when: { status: ['ready'] },
        has: ['circuit_version'],
      },
      FailedRegistration: {
        description: 'a registration whose files were rejected',
        when: { status: ['failed'] },
        has: ['error', 'code'],
      },
      UndecidedRegistration: {
        description: 'a registration that is unfinished or was cancelled',
        when: { status: ['pending', 'validating', 'cancelled'] },
      },
    }),
  },
);
