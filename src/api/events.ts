/** Request and response schemas of GET /api/v1/events. */
import Type from 'typebox';
import { EVENT_TYPES, POSITION_PATTERN } from '../store/index.ts';
import { closed } from './common.ts';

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

export const streamResponse = {
  description: 'The event stream.',
  content: { 'text/event-stream': { schema: Type.Unknown() } },
};
