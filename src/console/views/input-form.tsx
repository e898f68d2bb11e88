/** The forms that submit a task for a registered circuit: a field for each signal, circom's input JSON, or a witness. */
import { useState } from 'react';
import { type Circuit, type CircuitInput, ZkraftError } from '../../client/index.ts';
import { decodeText } from '../../common/inputs/text.ts';
import type { ActionContext } from '../api.ts';
import { parseJson, readFile } from '../files.ts';
import { plural } from '../format.ts';
import { Field, type FieldValue, FileDrop, Form, Select, TextArea } from '../forms.tsx';
import { submittedPath } from '../location.ts';

type Signal = NonNullable<Circuit['inputs']>[number];

/** Number of values above which a circuit's input is entered only as JSON. */
const VALUES_MAX = 4_096;

/**
 * Size of the largest input or witness file that the console reads into memory. A gateway accepts at most about
 * 2 MB for each input or witness, so this limit only keeps a wrongly chosen file from freezing the page.
 */
const FILE_MIB_MAX = 64;

async function readWhole(file: File): Promise<Uint8Array> {
  if (file.size > FILE_MIB_MAX * 2 ** 20)
    throw new ZkraftError('file_invalid', `${file.name} is larger than the limit of ${FILE_MIB_MAX} MiB`);
  return await readFile(file);
}

const sizesOf = ({ length, dimensions }: Signal): readonly number[] => dimensions ?? (length > 1 ? [length] : []);

export const declarationOf = (signal: Signal): string =>
  signal.name +
  sizesOf(signal)
    .map((size) => `[${size}]`)
    .join('');

const zeros = ([size, ...rest]: readonly number[]): string =>
  size === undefined ? '0' : `[${new Array(size).fill(zeros(rest)).join(', ')}]`;

/** Matches the values in a field. Brackets are optional, because circom flattens arrays. */
const VALUE = /[^\s,"[\]]+/g;

export function InputForm({ circuit_id: circuitId, circuit_version: circuitVersion, inputs = [] }: Circuit) {
  const isListable =
    inputs.every(({ name }) => name) && inputs.reduce((sum, { length }) => sum + length, 0) <= VALUES_MAX;
  const signals = isListable ? inputs : [];
  const [chosenFormat, setFormat] = useState('fields');
  const format = signals.length > 0 ? chosenFormat : 'json';
  // By name, because another version of the circuit can become the default while the form is open.
  const [texts, setTexts] = useState<ReadonlyMap<Signal['name'], string>>(new Map());
  const textOf = (signal: Signal): string => texts.get(signal.name) ?? zeros(sizesOf(signal));
  const [file, setFile] = useState<File>();
  // Values are strings, because a JSON number cannot hold a field element.
  const entries = signals.map((signal) => {
    const values = textOf(signal).match(VALUE) ?? [];
    return [signal.name, sizesOf(signal).length === 0 && values.length === 1 ? values[0] : values] as const;
  });

  async function submit({ client, signal }: ActionContext, field: FieldValue) {
    const input: CircuitInput | CircuitInput[] =
      format === 'fields'
        ? Object.fromEntries(entries)
        : parseJson(file ? decodeText(await readWhole(file)) : (field('input') ?? ''), file?.name ?? 'input');
    const request = {
      circuit_id: circuitId,
      circuit_version: circuitVersion,
      ...(Array.isArray(input) ? { inputs: input } : { input }),
    };
    return submittedPath(await client.submitProof(request, { signal }));
  }

  const fields = signals.map((signal) => {
    const isArray = sizesOf(signal).length > 0;
    const Control = isArray ? TextArea : Field;
    return (
      <Control
        key={signal.name}
        label={declarationOf(signal)}
        hint={`${signal.public ? 'Public' : 'Private'}${isArray ? `, ${plural(signal.length, 'value')}` : ''}`}
        name={`input.${signal.name}`}
        required
        value={textOf(signal)}
        onChange={({ target }: { target: { value: string } }) =>
          setTexts(new Map(texts).set(signal.name, target.value))
        }
      />
    );
  });
  const lines = entries.map(([name, value]) => `  "${name}": ${JSON.stringify(value)}`);
  return (
    <Form submitLabel="Submit task" onSubmit={submit}>
      {signals.length > 0 && (
        <Select label="Format" value={format} options={{ fields: 'Signals', json: 'JSON' }} onChange={setFormat} />
      )}
      {format === 'fields' ? (
        fields
      ) : (
        <>
          {file === undefined && (
            <TextArea
              label="Input"
              name="input"
              rows={8}
              required
              defaultValue={lines.length > 0 ? `{\n${lines.join(',\n')}\n}` : undefined}
              placeholder='{"SIGNAL": "VALUE"}'
            />
          )}
          <FileDrop
            prompt="Or drop an input file"
            hint="circom's input JSON. An array of inputs creates a batch."
            file={file}
            onFile={setFile}
          />
        </>
      )}
      <p className="muted">The operator and the workers can read the private inputs.</p>
    </Form>
  );
}

export function WitnessForm({ circuit_id: circuitId, circuit_version: circuitVersion }: Circuit) {
  const [file, setFile] = useState<File>();

  async function submit({ client, signal }: ActionContext) {
    if (file === undefined) throw new ZkraftError('usage', 'choose a .wtns file');
    const witness = await readWhole(file);
    const request = { circuit_id: circuitId, circuit_version: circuitVersion, witness };
    return submittedPath(await client.submitProof(request, { signal }));
  }

  return (
    <Form submitLabel="Submit task" onSubmit={submit}>
      <FileDrop
        prompt="Drop a witness file"
        hint="This circuit has no witness calculator, so it takes a .wtns file."
        file={file}
        onFile={setFile}
      />
      <p className="muted">The operator and the workers can read the witness.</p>
    </Form>
  );
}
