/** Shows an unfinished cell with its buttons until it is continued, run again or dismissed. */
import { Dialog, showDialog } from '@jupyterlab/apputils';
import type { CodeCell } from '@jupyterlab/cells';
import type { NotebookPanel } from '@jupyterlab/notebook';
import { type Kernel, KernelMessage } from '@jupyterlab/services';
import { ReactWidget } from '@jupyterlab/ui-components';
import type { PanelLayout } from '@lumino/widgets';
import React, { useEffect, useState } from 'react';

import { plural } from '../../common/format';
import { message } from '../../common/messages';
import { reportFailure } from './actions';
import { type KernelStatus, request, type Unfinished } from './api';
import { beforeRestart, continueAndRun, setStop, showPlan, stopChanged, stopOf } from './attempts';
import { codeCells, findCell } from './find-cell';
import type { StatusMonitor } from './monitor';
import { removeLostBars, shortenCrash } from './outdated-output';
import { PlanView } from './plan';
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
  const { cause, resumable, time, where, failure } = unfinished;
  if (failure) return message('cell-savepoint-failed', { count: countOf(panel, unfinished), saved: time, why: failure });
  const code = cause && resumable ? TEXTS[cause] : undefined;
  return message(code ?? 'cell-unfinished', { count: countOf(panel, unfinished), place: where, saved: time });
}

function queuedCells(panel: NotebookPanel, { queued, resumable, cell_id }: Unfinished): CodeCell[] {
  const cells = resumable ? codeCells(panel).filter(({ model }) => model.id !== cell_id) : [];
  return [...new Set(queued)].flatMap(id => cells.filter(({ model }) => model.id === id));
}

export function continueWithQueue(panel: NotebookPanel, unfinished: Unfinished): Promise<void> {
  return continueAndRun(panel, unfinished, queuedCells(panel, unfinished));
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
  const [stop, showStop] = useState(stopOf(panel));
  useEffect(() => {
    autoContinue().then(setAutomatic, error => console.warn('REITOS: cannot read auto-continue', error));
    const update = () => showStop(stopOf(panel));
    update();
    stopChanged.connect(update);
    return () => void stopChanged.disconnect(update);
  }, [panel]);
  const kernel = panel.sessionContext.session?.kernel;
  const button = (label: string, action: () => Promise<unknown>, title?: string) => {
    const onClick = () => {
      setActing(true);
      void reportFailure(`${label} failed`, action()).then(() => setActing(false));
    };
    return <button disabled={isActing || stop?.isPending} title={title} onClick={onClick}>{label}</button>;
  };
  const { cause, resumable, inexact, failure } = unfinished;
  const queued = queuedCells(panel, unfinished);
  const followers = stop?.followers ?? queued;
  const plan = stop?.plan;
  const hasChanges = !!plan?.changes.length && plan.outcome !== 'blocked';
  const canApply = hasChanges && plan.outcome !== 'refused';
  const all = () => continueWithQueue(panel, unfinished);
  const offersAutomatic = !cause && resumable && !inexact && !isAutomatic;
  const single = queued.length ? 'Continue Only This Cell' : 'Continue';
  const answers = <>
    {followers.length > 0 && <p>{plural(followers.length, 'queued cell')} will run afterwards.</p>}
    {canApply && button('Apply and Continue', () => continueAndRun(panel, unfinished, followers, { option: '--apply', planId: plan.id }))}
    {button('Continue as Saved', () => continueAndRun(panel, unfinished, followers, { option: '--as-saved' }),
      'Continues without these changes')}
  </>;
  const retry = button('Try Again', () => continueAndRun(panel, unfinished, []), 'Use this once you have removed the cause');
  const waysToContinue = failure ? retry : <>
    {queued.length > 0 && button(`Continue and Run ${plural(queued.length, 'Queued Cell')}`, all)}
    {button(resumable ? single : 'Restore Its Variables', () => continueAndRun(panel, unfinished, []))}
    {offersAutomatic && button('Always Continue Automatically', () => autoContinue(true).then(all),
      'Continues now, and after later crashes of any notebook without asking')}
  </>;
  return (
    <div className="reitos-Unfinished" role="status" data-cause={cause} aria-busy={isActing}>
      <p>{describeUnfinished(panel, unfinished)}</p>
      {stop?.refusal && <p role="alert"><b>Not continued:</b> {withCode(stop.refusal)}</p>}
      {stop?.isOutdated && <p role="alert"><b>Not continued:</b> {message('plan-outdated')}</p>}
      {inexact && <p><b>{message('cell-continues-inexactly', { why: inexact })}</b></p>}
      {unfinished.set_up && <p>{message('cell-continues-by-rebuilding', { set_up: unfinished.set_up })}</p>}
      {stop?.isPending && <p>Comparing the notebook with its savepoint…</p>}
      {plan && <PlanView plan={plan} />}
      {hasChanges ? answers : waysToContinue}
      {resumable && !failure && button(plan ? 'Refresh Plan' : 'Show Plan', () => showPlan(panel, unfinished, followers),
        'Lists what has changed since the savepoint, without continuing')}
      {kernel && button('Dismiss', () => dismissUnfinished(kernel).then(() => setStop(panel, undefined)), 'Its progress stays in the history')}
    </div>
  );
}

/** For the current notebook. */
export function UnfinishedOffer({ monitor: { panel, status } }: { monitor: StatusMonitor }): JSX.Element {
  const unfinished = unfinishedOf(status);
  return panel && unfinished ? <Offer key={unfinished.version} panel={panel} unfinished={unfinished} /> : <></>;
}

/** The kernel offers nothing while it makes a plan, or after a restart, when Run All may have tried to continue. */
function rememberedOffer(panel: NotebookPanel): Unfinished | undefined {
  const stop = stopOf(panel);
  return stop && (stop.isPending || stop.unfinished === beforeRestart.get(panel)) ? stop.unfinished : undefined;
}

/** Keeps the offer below the cell's output. */
export function markUnfinishedCell(monitor: StatusMonitor): void {
  let mark: ReactWidget | undefined;
  let shown = '';
  const update = () => {
    const { panel, status } = monitor;
    const unfinished = unfinishedOf(status) ?? (panel ? rememberedOffer(panel) : undefined);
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
  };
  monitor.changed.connect(update);
  stopChanged.connect(update);
}
