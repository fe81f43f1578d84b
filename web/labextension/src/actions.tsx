/** Operations on a kernel's versions, with their dialogs. Each rejects with a message for the user. */
import { Dialog, InputDialog, Notification, showDialog, showErrorMessage } from '@jupyterlab/apputils';
import { type Kernel, KernelMessage } from '@jupyterlab/services';
import React from 'react';

import type { StoredHistory } from '../../common/api';
import { errorMessage, formatBytes, plural } from '../../common/format';
import { type KernelStatus, request, requestKernel } from './api';
import { withCode, withQuotes } from './quoted-code';

export const NOTICE_MS = 5000;

export async function reportFailure(title: string, operation: Promise<unknown>): Promise<void> {
  try {
    await operation;
  } catch (error) {
    await showErrorMessage(title, withQuotes(errorMessage(error)));
  }
}

/** Runs `%reitos WORDS` after any queued cells and returns its output. */
export async function runMagic(kernel: Kernel.IKernelConnection, ...words: string[]): Promise<string> {
  const invalid = words.find(word => !/^[\p{ID_Continue}:-]+$/u.test(word));
  if (invalid !== undefined) throw new Error(`"${invalid}" is not a variable name.`);
  const code = `%reitos ${words.join(' ')}`;
  const future = kernel.requestExecute({ code, store_history: false, stop_on_error: false, allow_stdin: false });
  let output = '';
  future.onIOPub = message => {
    if (KernelMessage.isStreamMsg(message)) output += message.content.text;
    // Notices, such as the details of a recovery, are sent only once.
    if (KernelMessage.isDisplayDataMsg(message)) output += `${message.content.data['text/plain'] ?? ''}\n\n`;
  };
  const progress = Notification.emit(`Waiting for ${code}`, 'in-progress', { autoClose: kernel.status === 'busy' ? false : 0 });
  try {
    const { content } = await future.done;
    if (content.status === 'error') throw new Error(content.evalue);
    if (content.status !== 'ok') throw new Error('The request was aborted because an earlier cell failed.');
    return output.trim();
  } finally {
    Notification.dismiss(progress);
  }
}

function preformatted(text: string): JSX.Element {
  return <pre className="reitos-Output">{withCode(text)}</pre>;
}

async function confirm(title: string, body: string | JSX.Element, label: string, destroys = false): Promise<boolean> {
  const buttons = [Dialog.cancelButton(), destroys ? Dialog.warnButton({ label }) : Dialog.okButton({ label })];
  const { button } = await showDialog({ title, body, buttons, defaultButton: destroys ? 0 : 1 });
  return button.accept;
}

/** Asks whether to run the cells that `plan` lists. */
export function confirmPlan(title: string, plan: string): Promise<boolean> {
  return confirm(title, preformatted(plan), 'Run Cells');
}

export async function showText(title: string, text: string): Promise<void> {
  await showDialog({ title, body: preformatted(text), buttons: [Dialog.okButton({ label: 'Close' })] });
}

/** Shows the first line in a notification, and offers the rest. */
function announce(title: string, output: string): void {
  const [first, ...rest] = output.split('\n');
  const details = { label: 'Details', callback: () => void showText(title, output) };
  Notification.success(withQuotes(first), { autoClose: rest.length ? 3 * NOTICE_MS : NOTICE_MS, actions: rest.length ? [details] : [] });
}

/** A line beyond the `usual` ones reports a loss or a difference, which must not pass unseen. */
async function announceOrShow(title: string, output: string, usual: number): Promise<void> {
  if (output.split('\n').length > usual) await showText(title, output);
  else announce(title, output);
}

export async function undoCell(kernel: Kernel.IKernelConnection): Promise<void> {
  await announceOrShow('Undo Cell', await runMagic(kernel, 'undo', '--last-change'), 2);
}

export async function restoreVariable(kernel: Kernel.IKernelConnection, version: number, name: string): Promise<void> {
  const effect = 'This replaces its current value. Other variables do not change.';
  if (await confirm(`Restore ${name} from version ${version}?`, effect, 'Restore')) {
    await announceOrShow('Restore', await runMagic(kernel, 'restore', String(version), name), 1);
  }
}

export async function resume(kernel: Kernel.IKernelConnection): Promise<void> {
  await announceOrShow('Resume', (await runMagic(kernel, 'resume')).replace(' Details: `%reitos details`', ''), 1);
}

export async function restartWithVariables(kernel: Kernel.IKernelConnection): Promise<void> {
  try {
    await runMagic(kernel, 'restart');
  } catch (error) {
    const [losses, hint] = errorMessage(error).split('\nTo restart anyway');
    if (!hint) throw error;
    if (!(await confirm('Restart anyway?', preformatted(losses), 'Restart', true))) return;
    await runMagic(kernel, 'restart', '--force');
  }
  // This request starts the new process, which ends its status with what it has restored.
  const outcome = /^The kernel was restarted.*/ms.exec(await runMagic(kernel, 'status'));
  if (!outcome) throw new Error('The kernel has not restarted with its variables. The next cell will say why.');
  await announceOrShow('Restart', outcome[0], 1);
}

export async function checkOut(kernel: Kernel.IKernelConnection, version: number | string): Promise<void> {
  const effect = "This replaces the kernel's variables. Saved versions, cells and files do not change.";
  if (await confirm(`Go back to version ${version}?`, effect, 'Go Back')) {
    announce('Checkout', await runMagic(kernel, 'checkout', String(version)));
  }
}

/** Asks first only if the kernel has saved variables of its own since it made the offer. */
export async function restore(kernel: Kernel.IKernelConnection, version: number | string): Promise<void> {
  const { restorable, empty_history } = await requestKernel<KernelStatus>(kernel.id, 'status');
  if (!restorable && !empty_history) return checkOut(kernel, version);
  const output = await runMagic(kernel, 'checkout', String(version));
  announce('Restore', output.replace(/version [\da-f-]+:(\d+)/, 'version $1 of the original'));
}

export async function deleteHistory(history: StoredHistory, name: string): Promise<void> {
  const tags = history.tags ? ` and ${plural(history.tags, 'tag')}` : '';
  const effect = `This permanently deletes ${plural(history.versions, 'version')}${tags} of ${name}, with the saved ` +
    'variables. The notebook file does not change.';
  if (!(await confirm('Delete this history?', effect, 'Delete', true))) return;
  const path = `api/store/histories/${encodeURIComponent(history.lineage)}`;
  const { freed, remains } = await request<{ freed: number; remains: string | null }>(path, { method: 'DELETE', slow: true });
  if (remains) Notification.warning(`Deleted the history, but some space is not free yet: ${remains}`, { autoClose: false });
  else Notification.success(`Deleted the history and freed ${formatBytes(freed)}.`, { autoClose: NOTICE_MS });
}

export async function tagVersion(kernel: Kernel.IKernelConnection, version: number | 'head'): Promise<void> {
  const { value } = await InputDialog.getText({
    title: version === 'head' ? 'Tag the current version' : `Tag version ${version}`,
    label: 'Name (a tagged version is never pruned)',
    okLabel: 'Tag'
  });
  if (value?.trim()) await requestKernel(kernel.id, 'versions', { what: 'tag', name: value.trim(), version });
}

/** Shows the cells and side effects involved, then runs them if the user agrees. */
export async function recompute(kernel: Kernel.IKernelConnection, names: string[]): Promise<void> {
  const plan = (await runMagic(kernel, 'recompute', ...names)).replace(/ To run the cells: .*$/, '');
  if (await confirmPlan(`Recompute ${names.join(', ')}?`, plan)) {
    announce('Recompute', await runMagic(kernel, 'recompute', ...names, '--yes'));
  }
}

export async function showStatus(kernel: Kernel.IKernelConnection): Promise<void> {
  await showText('Save status', await runMagic(kernel, 'status'));
}

export async function releaseGpu(kernel: Kernel.IKernelConnection): Promise<void> {
  announce('Release', await runMagic(kernel, 'release'));
}

export async function releaseResources(kernel: Kernel.IKernelConnection): Promise<void> {
  announce('Release', await runMagic(kernel, 'hold', 'off'));
}
