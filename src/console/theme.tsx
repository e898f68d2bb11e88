/** The colour theme, which follows the operating system until the user chooses one. */
import { useSyncExternalStore } from 'react';
import { Icon } from './icons.tsx';
import { load, store } from './storage.ts';

const system = matchMedia('(prefers-color-scheme: dark)');
const changes = new EventTarget();
let chosen = load('localStorage', 'theme');

/** Reads the applied theme. Reading `system.matches` during a render could make Chromium omit the change event. */
const currentTheme = (): string => document.documentElement.dataset.theme as string;

function applyTheme(): void {
  document.documentElement.dataset.theme = chosen ?? (system.matches ? 'dark' : 'light');
  changes.dispatchEvent(new Event('change'));
}
system.addEventListener('change', applyTheme);
applyTheme();

function subscribe(onChange: () => void): () => void {
  changes.addEventListener('change', onChange);
  return () => changes.removeEventListener('change', onChange);
}

export const useTheme = (): string => useSyncExternalStore(subscribe, currentTheme);

export function ThemeButton() {
  const other = useTheme() === 'dark' ? 'light' : 'dark';
  function choose(): void {
    chosen = other;
    store('localStorage', 'theme', other);
    applyTheme();
  }
  return (
    <button type="button" className="side-item" onClick={choose}>
      <Icon name={other} />
      <span>{other === 'dark' ? 'Dark theme' : 'Light theme'}</span>
    </button>
  );
}
