/** Marks cells whose results are out of date, and runs them. The kernel decides which those are. */
import { Notification } from '@jupyterlab/apputils';
import { CodeCell } from '@jupyterlab/cells';
import { NotebookActions, type NotebookPanel } from '@jupyterlab/notebook';
import { type Kernel, KernelMessage } from '@jupyterlab/services';
import { Debouncer } from '@lumino/polling';

import { errorMessage, plural } from '../../common/format';
import { confirmPlan, NOTICE_MS, runMagic, showText } from './actions';
import { type KernelStatus, requestKernel } from './api';
import type { StatusMonitor } from './monitor';

const DEBOUNCE_MS = 700;
const PENDING_RETRY_MS = 1000;
const MAX_PENDING_RETRIES = 300;
const MAX_RUNS_PER_CELL = 3;

/** The cell that Undo Cell reverts while the kernel is at `version`. */
interface UndoTarget {
  version: number;
  count: number;
  excerpt: string;
}

interface StaleReply {
  status: string;
  ename?: string;
  evalue?: string;
  /** A large save is in progress, and the lists are empty. */
  pending?: boolean;
  stale?: { id: string; cause: string; reason: string }[];
  /** The cells to run, in order. */
  run?: string[];
  /** The version to which the kernel must return before they run. */
  rewind?: { version: number; text: string } | null;
  /** A line of text for each of them. */
  plan?: string[];
  /** A sentence on how long they took last time. */
  duration?: string;
  /** How the result will differ from a clean run. */
  differences?: string[];
  undo?: UndoTarget | null;
}

function describePlan({ rewind, plan = [], duration, differences = [] }: StaleReply): string {
  const total = [rewind?.text, duration].flatMap(text => text ? [text, ''] : []);
  const warning = differences.length ? ['', 'The result will differ from a clean run:', ...differences] : [];
  return [...total, ...plan, ...warning].join('\n');
}

function announceOutcome(count: number, { differences = [] }: StaleReply): void {
  const ran = count ? `Ran ${plural(count, 'cell')}. ` : '';
  if (!differences.length) {
    Notification.success(`${ran}No cell is stale.`, { autoClose: NOTICE_MS });
    return;
  }
  const callback = () => void showText('Differences from a clean run', differences.join('\n'));
  Notification.warning(`${ran}The state differs from that of a clean run.`, {
    autoClose: 3 * NOTICE_MS, actions: [{ label: 'Details', callback }]
  });
}

export class StaleCells {
  /** From the last reply. The kernel finds it in the same history as the stale cells. */
  undoTarget?: UndoTarget | null;
  private readonly debouncer = new Debouncer(() => void this.updateMarks(), DEBOUNCE_MS);
  /** The kernel version and cells that the marks describe. */
  private markedFor = '';
  private running = false;

  constructor(private readonly panel: NotebookPanel, private readonly monitor: StatusMonitor) {
    const schedule = () => panel === monitor.panel && void this.debouncer.invoke();
    panel.context.model.contentChanged.connect(schedule);
    monitor.changed.connect(schedule);
    panel.sessionContext.kernelChanged.connect(() => this.showMarks([]));
    panel.disposed.connect(() => monitor.changed.disconnect(schedule));
  }

  /**
   * Plans again after each cell, because one that yields equal values leaves its dependents fresh.
   * No cell runs before the user has seen it in a plan.
   */
  async run(): Promise<void> {
    if (this.running) return;
    this.running = true;
    const approved = new Set<string>();
    try {
      for (let count = 0; count <= MAX_RUNS_PER_CELL * this.cells.length; count++) {
        const reply = await this.fetchPlan();
        const ids = reply.run ?? [];
        const next = this.cells.find(cell => cell.model.id === ids[0]);
        if (!next) return announceOutcome(count, reply);
        if (reply.rewind || !approved.has(ids[0])) {
          const title = `Run ${plural(ids.length, count ? 'more cell' : 'cell')}?`;
          if (!(await confirmPlan(title, describePlan(reply)))) return;
          ids.forEach(id => approved.add(id));
        }
        if (reply.rewind && !(await this.rewind(reply.rewind.version))) continue;
        if (!(await NotebookActions.runCells(this.panel.content, [next], this.panel.sessionContext))) return;
      }
      throw new Error('Some cells keep making each other stale. Run %reitos stale to see why.');
    } finally {
      this.running = false;
    }
  }

  /** Returns whether the kernel is at that version now. If not, its next plan rebuilds the values instead. */
  private async rewind(version: number): Promise<boolean> {
    try {
      const output = await runMagic(this.kernel, 'stale', '--rewind', String(version));
      Notification.info(output, { autoClose: 3 * NOTICE_MS });
      return true;
    } catch (error) {
      Notification.warning(errorMessage(error), { autoClose: 3 * NOTICE_MS });
      return false;
    }
  }

  private get kernel(): Kernel.IKernelConnection {
    const kernel = this.panel.sessionContext.session?.kernel;
    if (!kernel) throw new Error('The notebook has no kernel.');
    return kernel;
  }

  private get cells(): CodeCell[] {
    return this.panel.content.widgets.filter(cell => cell instanceof CodeCell);
  }

  private describeCells(): object[] {
    return this.cells.map(({ model }) => ({
      id: model.id, source: model.sharedModel.getSource(), execution_count: model.executionCount
    }));
  }

  private async fetchPlan(): Promise<StaleReply> {
    for (let retry = 0; retry < MAX_PENDING_RETRIES; retry++) {
      const reply = await this.query();
      if (reply.status !== 'ok') throw new Error(reply.evalue ?? 'The request was aborted.');
      if (!reply.pending) return reply;
      await new Promise(resolve => setTimeout(resolve, PENDING_RETRY_MS));
    }
    throw new Error('The kernel is still saving. Try again when it has finished.');
  }

  /** With `noWake`, a kernel that sleeps or is about to is left alone, and the reply is pending. */
  private async query(noWake = false): Promise<StaleReply> {
    const { kernel } = this;
    // JupyterLab's types admit only the standard messages.
    const message = KernelMessage.createMessage<KernelMessage.IInfoRequestMsg>({
      msgType: 'reitos_stale_request' as 'kernel_info_request',
      channel: 'shell',
      session: kernel.clientId,
      username: kernel.username,
      metadata: { reitos_no_wake: noWake },
      content: { cells: this.describeCells() } as never
    });
    const reply = (await kernel.sendShellMessage(message, true).done).content as StaleReply;
    if (reply.ename === 'KernelAsleep') return { ...reply, pending: true };
    this.undoTarget = reply.undo;
    if (!reply.pending && !this.panel.isDisposed) this.showMarks(reply.stale);
    return reply;
  }

  /** Queries only after a change. The user has not asked for this, so it must not wake the kernel. */
  private async updateMarks(): Promise<void> {
    const { panel, kernel, status } = this.monitor;
    if (panel !== this.panel || this.running || kernel?.status !== 'idle' || !status?.report || !status.versions) return;
    const subject = JSON.stringify([kernel.id, status.versions.version, this.describeCells()]);
    if (subject === this.markedFor) return;
    this.markedFor = subject;
    try {
      const { state, report } = await requestKernel<KernelStatus>(kernel.id, 'status');
      // A slow save yields to any request, so asking at each poll would keep it from ending.
      if (state !== 'idle' || report?.capturing || (await this.query(true)).pending) this.markedFor = '';
    } catch (error) {
      this.markedFor = ''; // the kernel or daemon is restarting; the next poll retries
      console.warn('REITOS: cannot find stale cells', error);
    }
  }

  private showMarks(stale: StaleReply['stale'] = []): void {
    const reasons = new Map(stale.filter(({ cause }) => cause !== 'not-run').map(({ id, reason }) => [id, reason]));
    for (const { model, node } of this.panel.isDisposed ? [] : this.cells) {
      const reason = reasons.get(model.id);
      if (reason === undefined) delete node.dataset.reitosStale;
      else node.dataset.reitosStale = reason;
    }
  }
}
