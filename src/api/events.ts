/** Request and response schemas of GET /api/v1/events. */

import { TERMINAL_STATUSES, type TerminalStatus } from '../common/index.ts';
import { closed, submittedMetadata, time } from './common.ts';
import { Type } from './typebox.ts';

const SUBJECTS = ['task', 'batch', 'item'] as const;
/** A single task, a whole batch or one item of a batch. */
export type EventSubject = (typeof SUBJECTS)[number];
export type EventType = `${EventSubject}.${TerminalStatus}`;
export const EVENT_TYPES = SUBJECTS.flatMap((subject) =>
  TERMINAL_STATUSES.map((end): EventType => `${subject}.${end}`),
);

const POSITION_PATTERN = '^(0|[1-9][0-9]{0,14}-[0-9]{1,18})$';
const TYPE = `(${EVENT_TYPES.join('|').replaceAll('.', '\\.')})`;
const position = (description: string) => Type.Optional(Type.String({ pattern: POSITION_PATTERN, description }));

export const streamHeaders = Type.Object({
  'last-event-id': position('the ID of the last event received; overrides after'),
});

export const streamQuery = Type.Object(
  {
    after: position('the ID of the last event received'),
    types: Type.Optional(
      Type.String({
        pattern: `^${TYPE}(,${TYPE}){0,8}$`,
        description: `comma-separated event types from ${EVENT_TYPES.join(', ')}; if omitted, all types`,
      }),
    ),
  },
  closed,
);

const eventFields = Type.Object(
  {
    id: Type.String({ description: 'opaque position in the stream; pass it as after to resume' }),
    timestamp: time('time of the event'),
  },
  { title: 'EventFields' },
);

/** Builds the schema of the events of one type, whose subject is a single task, a whole batch or one item of a batch. */
function eventOfType(type: string) {
  const [subject, status = ''] = type.split('.');
  const absent = Type.Optional(Type.Never());
  const code = Type.String({ description: 'error code of a task or item that ended without a proof' });
  const data = Type.Object({
    task_id: Type.String({ format: 'uuid' }),
    status: Type.Literal(status),
    circuit_id: Type.String(),
    batch_id: subject === 'item' ? Type.String({ format: 'uuid' }) : absent,
    position: subject === 'item' ? Type.Integer({ description: 'zero-based position in the batch' }) : absent,
    code: subject === 'batch' || status === 'completed' ? absent : status === 'failed' ? code : Type.Optional(code),
    metadata: submittedMetadata,
  });
  const title = `${type.replace(/(?:^|\.)(.)/g, (_, letter) => letter.toUpperCase())}Event`;
  return Type.Intersect([eventFields, Type.Object({ type: Type.Literal(type), data })], { title });
}

/** The data of a stream's message, and the request body of a webhook. The gateway does not serialize with this schema. */
export const taskEvent = Type.Union(EVENT_TYPES.map(eventOfType), {
  title: 'TaskEvent',
  description: 'the end of a task, a batch or an item of a batch; an event contains no proof',
});

export const streamResponse = {
  description: 'The event stream. The data of each event is a TaskEvent in JSON.',
  content: { 'text/event-stream': { schema: Type.String() } },
};
