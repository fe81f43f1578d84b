/** Notifications about recoveries and disabled extensions. */
import { Notification } from '@jupyterlab/apputils';
import { PageConfig } from '@jupyterlab/coreutils';

import { plural } from '../../common/format';
import { NOTICE_MS, recompute, reportFailure, showText } from './actions';
import type { Autosave, Recovery } from './api';
import { continueCell } from './continue';
import type { StatusMonitor } from './monitor';

/** True the first time that this browser tab sees `value`, even across reloads. */
function isNew(topic: string, value: string): boolean {
  const key = `reitos:${topic}`;
  if (sessionStorage.getItem(key) === value) return false;
  sessionStorage.setItem(key, value);
  return true;
}

function describeRecovery({ version, lost_cells }: Recovery, missing: string[], autosave?: Autosave): string {
  let text = version === null ? 'Kernel restarted.' : `Kernel recovered at version ${version}.`;
  if (lost_cells) {
    const [first, last] = lost_cells;
    text += first < last ? ` Cells [${first}] to [${last}] were not saved.` : ` Cell [${last}] was not saved.`;
  }
  if (autosave) text += ` It has a savepoint ${autosave.where}.`;
  return missing.length ? `${text} Not restored: ${missing.join(', ')}.` : text;
}

export function announceRecovery({ kernel, panel, status }: StatusMonitor): void {
  const report = status?.report;
  if (!kernel || !report?.recovery || !isNew(kernel.id, report.recovery.id)) return;
  const { autosave, recovery, unrestored } = report;
  const text = describeRecovery(recovery, unrestored, autosave);
  const actions: Notification.IAction[] = [];
  if (autosave && panel) {
    const callback = () => void reportFailure('Cannot continue', continueCell(panel, autosave));
    actions.push({ label: autosave.resumable ? 'Continue' : 'Restore Savepoint', callback, displayType: 'accent' });
  }
  if (unrestored.length) {
    const callback = () => void reportFailure('Cannot recompute', recompute(kernel, unrestored));
    actions.push({ label: 'Recompute', callback });
  }
  if (recovery.error) {
    Notification.error(`The kernel's state could not be restored: ${recovery.error}`, { autoClose: false });
  } else if (actions.length) {
    Notification.warning(text, { autoClose: false, actions });
  } else {
    Notification.success(text, { autoClose: recovery.lost_cells ? false : 2 * NOTICE_MS });
  }
}

export function announceDisabledExtensions(): void {
  const option = PageConfig.getOption('reitosDisabledExtensions') || '[]';
  const disabled: { name: string; server: string }[] = JSON.parse(option);
  if (!disabled.length || !isNew('disabled', option)) return;
  const details = [
    'reitosd does not run Jupyter Server extensions.\n',
    ...disabled.map(({ name, server }) => `${name} needs ${server}`),
    '\nTo use them, start `jupyter lab` and choose the REITOS kernel.'
  ].join('\n');
  const names = disabled.map(({ name }) => name).join(', ');
  Notification.info(`Disabled ${plural(disabled.length, 'extension')} for lack of Jupyter Server: ${names}`, {
    autoClose: false,
    actions: [{ label: 'Details', callback: () => void showText('Disabled extensions', details) }]
  });
}
