/**
 * Reports the steps of a worker's start.
 *
 * A step such as the first proof on a GPU can take minutes, and an operator cannot tell a silent process from a stuck
 * one. A step is therefore announced when it begins, and repeatedly while it lasts.
 */
import { formatMs } from '../common/index.ts';
import { type Clock, systemClock } from './clock.ts';

const REMINDER_MS = 10_000;

export interface StepListener {
  /** Receives each line for the terminal or the log. */
  onLine(text: string): void;
  /** Receives the current step with its detail, whenever either changes. */
  onChange(step: string): void;
}

export class StartSteps {
  readonly #listener: StepListener;
  readonly #clock: Clock;
  #current: { readonly step: string; detail: string; cancelReminder: () => void } | undefined;

  constructor(listener: StepListener, clock = systemClock) {
    this.#listener = listener;
    this.#clock = clock;
  }

  /** Ends the current step and begins the next. `step` completes "the worker is", as in "opening the GPU". */
  begin(step: string): void {
    this.end();
    const startMs = this.#clock.nowMs();
    const remind = (): void => {
      const seconds = Math.round((this.#clock.nowMs() - startMs) / 1_000);
      this.#listener.onLine(`still ${step} (${formatMs(1_000 * seconds)})${current.detail}`);
      current.cancelReminder = this.#clock.after(REMINDER_MS, remind);
    };
    const current = { step, detail: '', cancelReminder: this.#clock.after(REMINDER_MS, remind) };
    this.#current = current;
    this.#listener.onLine(step);
    this.#listener.onChange(step);
  }

  /** Sets a detail of the current step, if there is one. Only reminders print it, so a quick step takes one line. */
  setDetail(detail: string): void {
    const current = this.#current;
    if (current === undefined) return;
    current.detail = `; ${detail}`;
    this.#listener.onChange(current.step + current.detail);
  }

  end(): void {
    this.#current?.cancelReminder();
    this.#current = undefined;
  }
}
