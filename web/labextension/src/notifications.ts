/** Notifications about losses in a recovery, the mirror and disabled extensions. */
import { Notification } from '@jupyterlab/apputils';
import { CodeCell } from '@jupyterlab/cells';
import { PageConfig } from '@jupyterlab/coreutils';
import type { NotebookPanel } from '@jupyterlab/notebook';

import { plural } from '../../common/format';
import { describeCause, message } from '../../common/messages';
import { recompute, reportFailure, showText } from './actions';
import type { StatusMonitor } from './monitor';

/** True the first time that this browser tab sees `value`, even across reloads. */
function isNew(topic: string, value: string): boolean {
  const key = `reitos:${topic}`;
  if (sessionStorage.getItem(key) === value) return false;
  sessionStorage.setItem(key, value);
  return true;
}

function showsCrash({ content }: NotebookPanel, count: number): boolean {
  return content.widgets.some(cell => cell instanceof CodeCell && (cell.model.executionCount ?? count) === count &&
    cell.model.outputs.toJSON().some(({ ename }) => ename === 'KernelDied'));
}

/** The interrupted cell and the next one report a recovery. This adds only what needs action before that. */
export function announceRecovery({ kernel, panel, status }: StatusMonitor): void {
  const report = status?.report;
  if (!kernel || !panel || !report?.recovery || !isNew(kernel.id, report.recovery.id)) return;
  const { autosave, unrestored, recovery: { cause, error, lost_cells, recomputable = [] } } = report;
  const event = { notebook: panel.title.label, cause: describeCause(cause) };
  if (error) {
    Notification.error(message('alert-restore-failed', { ...event, why: error }), { autoClose: false });
  } else if (unrestored.length) {
    const callback = () => void reportFailure('Cannot recompute', recompute(kernel, recomputable));
    const text = message('alert-variables-missing', { ...event, names: unrestored.join(', ') });
    const actions = recomputable.length ? [{ label: 'Recompute', callback }] : [];
    Notification.warning(text, { autoClose: false, actions });
  } else if (lost_cells) {
    const [first, last] = lost_cells;
    if (first === last && ((autosave && !autosave.earlier_run) || showsCrash(panel, last))) return;
    Notification.warning(message('alert-cells-lost', { ...event, count: first }), { autoClose: false });
  }
}

export function announceMirrorDamage({ mirror }: StatusMonitor): void {
  if (!mirror?.notice || !isNew('mirror', mirror.notice)) return;
  const { notice } = mirror;
  Notification.warning(message('mirror-damaged'), {
    autoClose: false,
    actions: [{ label: 'Details', callback: () => void showText('Mirror', notice) }]
  });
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
  Notification.info(message('extensions-disabled', { extensions: plural(disabled.length, 'extension'), names }), {
    autoClose: false,
    actions: [{ label: 'Details', callback: () => void showText('Disabled extensions', details) }]
  });
}
