/** Shows an unfinished cell with its buttons until it is continued, run again or dismissed. */
import { Dialog, showDialog } from '@jupyterlab/apputils';
import type { CodeCell } from '@jupyterlab/cells';
import { NotebookActions, type NotebookPanel } from '@jupyterlab/notebook';
import { type Kernel, KernelMessage } from '@jupyterlab/services';
import { ReactWidget } from '@jupyterlab/ui-components';
import type { PanelLayout } from '@lumino/widgets';
import React, { useEffect, useState } from 'react';

import { plural } from '../../common/format';
import { message } from '../../common/messages';
import { reportFailure } from './actions';
import { type KernelStatus, request, type Unfinished } from './api';
import { codeCells, continueCell, findCell, Refusal } from './continue';
import type { StatusMonitor } from './monitor';
import { removeLostBars, shortenCrash } from './outdated-output';
import { withCode } from './quoted-code';

const TEXTS = { error: 'offer-after-error', interrupt: 'offer-after-interrupt', pause: 'offer-after-pause' } as const;

/** Undefined while its savepoint is being loaded. */
export function unfinishedOf(status: KernelStatus | null): Unfinished | undefined {
  return status?.report?.running?.savepoint?.continued_from ? undefined : status?.report?.unfinished;
}

/** The number beside the cell, which is newer than that of its savepoint once it has been continued. */
export function countOf(panel: NotebookPanel | null, unfinished: Unfinished): number {
  const cell = panel && findCell(panel, unfinished);
  return cell?.model.executionCount ?? unfinished.count;
}

export function describeUnfinished(panel: NotebookPanel | null, unfinished: Unfinished): string {
  const { cause, resumable, time } = unfinished;
  const code = cause && resumable ? TEXTS[cause] : undefined;
  return message(code ?? 'cell-unfinished', { count: countOf(panel, unfinished), saved: time });
}

function queuedCells(panel: NotebookPanel, { queued, resumable, cell_id }: Unfinished): CodeCell[] {
  const cells = resumable ? codeCells(panel).filter(({ model }) => model.id !== cell_id) : [];
  return [...new Set(queued)].flatMap(id => cells.filter(({ model }) => model.id === id));
}

/** Submits all of them at once, so that they need no open tab. */
export async function continueWithQueue(panel: NotebookPanel, unfinished: Unfinished): Promise<void> {
  const queued = findCell(panel, unfinished) ? queuedCells(panel, unfinished) : [];
  await Promise.all([
    continueCell(panel, unfinished),
    queued.length && NotebookActions.runCells(panel.content, queued, panel.sessionContext)
  ]);
}

export async function dismissUnfinished(kernel: Kernel.IKernelConnection): Promise<void> {
  // JupyterLab's types admit only the standard messages.
  await kernel.sendShellMessage(KernelMessage.createMessage<KernelMessage.IInfoRequestMsg>({
    msgType: 'reitos_dismiss_request' as 'kernel_info_request',
    channel: 'shell',
    session: kernel.clientId,
    username: kernel.username,
    content: {}
  }), true).done;
}

/** Reads the setting, after storing `on` if it is given. */
async function autoContinue(on?: boolean): Promise<boolean> {
  const options = on === undefined ? {} : { method: 'POST', body: { on } };
  return (await request<{ on: boolean }>('api/auto-continue', options)).on;
}

export async function chooseAutoContinue(): Promise<void> {
  const isOn = await autoContinue();
  const { button } = await showDialog({
    title: `Continuing automatically is ${isOn ? 'on' : 'off'}`,
    body: 'When it is on, a long cell continues by itself after a crash, and keeps running if the server is lost.',
    buttons: [Dialog.cancelButton(), Dialog.okButton({ label: isOn ? 'Turn Off' : 'Turn On' })]
  });
  if (button.accept) await autoContinue(!isOn);
}

function Offer({ panel, unfinished }: { panel: NotebookPanel; unfinished: Unfinished }): JSX.Element {
  const [isAutomatic, setAutomatic] = useState(true);
  const [isActing, setActing] = useState(false);
  const [refusal, setRefusal] = useState('');
  useEffect(() => {
    autoContinue().then(setAutomatic, error => console.warn('REITOS: cannot read auto-continue', error));
  }, []);
  const kernel = panel.sessionContext.session?.kernel;
  const button = (label: string, action: () => Promise<unknown>, title?: string) => {
    const onClick = () => {
      setActing(true);
      setRefusal('');
      const attempt = action().catch(error => {
        if (!(error instanceof Refusal)) throw error;
        setRefusal(error.message); // a dialog would hide the line that it names
      });
      void reportFailure(`${label} failed`, attempt).then(() => setActing(false));
    };
    return <button disabled={isActing} title={title} onClick={onClick}>{label}</button>;
  };
  const { cause, resumable, inexact } = unfinished;
  const queued = queuedCells(panel, unfinished).length;
  const all = () => continueWithQueue(panel, unfinished);
  const offersAutomatic = !cause && resumable && !inexact && !isAutomatic;
  const single = queued ? 'Continue Only This Cell' : 'Continue';
  return (
    <div className="reitos-Unfinished" role="status">
      <p>{describeUnfinished(panel, unfinished)}</p>
      {refusal && <p role="alert"><b>Not continued:</b> {withCode(refusal)}</p>}
      {inexact && <p><b>{message('cell-continues-inexactly', { why: inexact })}</b></p>}
      {queued > 0 && button(`Continue and Run ${plural(queued, 'Queued Cell')}`, all)}
      {button(resumable ? single : 'Restore Its Variables', () => continueCell(panel, unfinished))}
      {offersAutomatic && button('Always Continue Automatically', () => autoContinue(true).then(all),
        'Continues now, and after later crashes of any notebook without asking')}
      {kernel && button('Dismiss', () => dismissUnfinished(kernel), 'Its progress stays in the history')}
    </div>
  );
}

/** For the current notebook. */
export function UnfinishedOffer({ monitor: { panel, status } }: { monitor: StatusMonitor }): JSX.Element {
  const unfinished = unfinishedOf(status);
  return panel && unfinished ? <Offer key={unfinished.version} panel={panel} unfinished={unfinished} /> : <></>;
}

/** Keeps the offer below the cell's output. */
export function markUnfinishedCell(monitor: StatusMonitor): void {
  let mark: ReactWidget | undefined;
  let shown = '';
  monitor.changed.connect(({ panel, status }) => {
    const unfinished = unfinishedOf(status);
    const cell = panel && unfinished && findCell(panel, unfinished);
    if (cell && mark?.parent === cell && shown === JSON.stringify(unfinished)) return;
    mark?.dispose();
    if (!cell || cell.isPlaceholder()) return;
    if (!unfinished.cause) {
      shortenCrash(cell);
      removeLostBars(cell);
    }
    [mark, shown] = [ReactWidget.create(<Offer panel={panel} unfinished={unfinished} />), JSON.stringify(unfinished)];
    (cell.layout as PanelLayout).addWidget(mark);
  });
}
