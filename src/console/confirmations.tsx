/** Lets the action of a form ask a question. The question is an error until the user ticks the box below it. */
import { type ReactNode, useState } from 'react';
import { ZkraftError } from '../client/index.ts';
import { QUESTION } from './errors.ts';
import { Checkbox } from './forms.tsx';

interface Question {
  /** What the user must know. A tick applies only to this exact text. */
  readonly problem: string;
  readonly remedy: string;
  /** The label of the box. */
  readonly answer: string;
}

export interface Confirmations {
  /** Throws unless the user has ticked the box of this question. */
  ask(question: Question): void;
  /** The `footer` of the form. */
  footer(error: ZkraftError): ReactNode;
  forget(): void;
}

export function useConfirmations(): Confirmations {
  const [accepted, setAccepted] = useState<readonly string[]>([]);
  const [asked, setAsked] = useState<Question>();
  return {
    ask(question) {
      const { problem, remedy } = question;
      if (accepted.includes(problem)) return;
      setAsked(question);
      throw new ZkraftError('usage', problem, { field: QUESTION, remedy });
    },
    footer: ({ field }) =>
      field === QUESTION &&
      asked && (
        <Checkbox
          label={asked.answer}
          isChecked={accepted.includes(asked.problem)}
          onChange={(isChecked) =>
            setAccepted(isChecked ? [...accepted, asked.problem] : accepted.filter((other) => other !== asked.problem))
          }
        />
      ),
    forget: () => setAccepted([]),
  };
}
