/**
 * A bar above a notebook whose kernel is empty although there are saved variables: its own, or those of a notebook
 * that it was copied from or whose kernel it used. It stays until the user chooses, or runs a cell, which also decides.
 */
import { NotebookActions, type NotebookPanel } from '@jupyterlab/notebook';
import type { Kernel } from '@jupyterlab/services';
import { Button, ReactWidget } from '@jupyterlab/ui-components';
import React from 'react';

import { HttpError } from '../../common/api';
import { formatTime } from '../../common/format';
import { describeCause, message } from '../../common/messages';
import { reportFailure, restore, resume, runMagic } from './actions';
import { type KernelStatus, requestKernel, type Version } from './api';
import type { StatusMonitor } from './monitor';

interface Offer {
  text: string;
  accept(): Promise<unknown>;
  decline?(): Promise<unknown>;
}

interface Relative {
  lineage: string;
  path: string;
}

interface Related {
  copies?: Relative[];
  /** The notebook whose kernel this one has used. */
  shared?: Relative & { since: string };
}

/** For variables in the history of another notebook. */
interface Search {
  kernelId: string;
  shared?: Offer | null;
  original?: Offer | null;
}

function findOwnOffer(kernel: Kernel.IKernelConnection, { report, restorable }: KernelStatus): Offer | null {
  const describe = (cause: string | undefined, saved: string) =>
    message('resume-offer', { cause: describeCause(cause), time: formatTime(saved) });
  if (report?.recovery?.deferred) {
    const { cause, saved } = report.recovery;
    if (!saved) return null; // the kernel of an earlier release has neither command
    return { text: describe(cause, saved), accept: () => resume(kernel), decline: () => runMagic(kernel, 'fresh') };
  }
  // A user who restarts the kernel wants it empty, and gets the offer only in the history panel.
  if (!restorable || restorable.cause === 'restarted') return null;
  return { text: describe(restorable.cause, restorable.saved), accept: () => restore(kernel, restorable.version) };
}

async function offerFirst(
  kernel: Kernel.IKernelConnection, code: 'copy-offer' | 'shared-kernel-offer', relatives: Relative[]
): Promise<Offer | null> {
  for (const { lineage, path } of relatives) {
    try {
      const shown = await requestKernel<Version>(kernel.id, `versions?what=show&version=${lineage}:head`);
      const time = formatTime(shown.started ?? '');
      const text = message(code, { notebook: path.replace(/.*\//, ''), time });
      return { text, accept: () => restore(kernel, `${lineage}:${shown.version}`) };
    } catch (error) {
      if (!(error instanceof HttpError && error.status === 404)) throw error; // 404: it has saved nothing
    }
  }
  return null;
}

/** By the start of its cell, because a kernel that was replaced may have saved it afterwards. */
async function hasOwnVersionSince(kernel: Kernel.IKernelConnection, status: KernelStatus, time: string): Promise<boolean> {
  const version = status.restorable?.version ?? status.report?.recovery?.version;
  if (!version) return false;
  const { started = '' } = await requestKernel<Version>(kernel.id, `versions?what=show&version=${version}`);
  return Date.parse(started) > Date.parse(time);
}

async function search(kernel: Kernel.IKernelConnection, status: KernelStatus, result: Search): Promise<void> {
  const { copies = [], shared } = await requestKernel<Related>(kernel.id, 'versions?what=notebook');
  if (shared && !(await hasOwnVersionSince(kernel, status, shared.since))) {
    result.shared = await offerFirst(kernel, 'shared-kernel-offer', [shared]);
  }
  result.original = await offerFirst(kernel, 'copy-offer', copies);
}

export class ResumeBar extends ReactWidget {
  private offer: Offer | null = null;
  private search: Search | null = null;
  private isWorking = false;

  constructor(private readonly panel: NotebookPanel, private readonly monitor: StatusMonitor) {
    super();
    this.addClass('reitos-Bar');
    this.hide();
    panel.contentHeader.addWidget(this);
    monitor.changed.connect(this.follow, this);
    NotebookActions.executionScheduled.connect((_, { notebook, cell }) => {
      if (notebook === panel.content && cell.model.sharedModel.getSource().trim()) this.markDecided();
    }, this);
  }

  /** A decision outlasts a reload. */
  private get storageKey(): string {
    return `reitos:decided:${this.panel.sessionContext.session?.kernel?.id}`;
  }

  private markDecided(): void {
    sessionStorage.setItem(this.storageKey, this.monitor.status?.report?.recovery?.id ?? 'yes');
    this.setOffer(null);
  }

  private follow(): void {
    const { panel, kernel, status } = this.monitor;
    if (panel !== this.panel || this.isWorking || status?.state === 'busy') return;
    // A kernel can keep its ID when its server is restarted, and then waits for a new decision.
    const [decided, recovery] = [sessionStorage.getItem(this.storageKey), status?.report?.recovery];
    const isDecided = recovery?.deferred ? decided === recovery.id : decided;
    if (!kernel || !status?.keeps_state || isDecided) return this.setOffer(null);
    const own = findOwnOffer(kernel, status);
    if (!own && !status.empty_history) return this.setOffer(null);
    if (this.search?.kernelId !== kernel.id) {
      this.search = { kernelId: kernel.id };
      search(kernel, status, this.search).then(() => this.follow(),
        error => console.warn('REITOS cannot look for variables in related notebooks:', error));
    }
    const { shared, original } = this.search;
    this.setOffer(shared ? { ...shared, decline: own?.decline } : own ?? original ?? null);
  }

  private setOffer(offer: Offer | null): void {
    this.offer = offer;
    this.setHidden(!offer);
    this.update();
  }

  private async choose(failure: string, action?: () => Promise<unknown>): Promise<void> {
    this.isWorking = true;
    this.update();
    await reportFailure(failure, Promise.resolve(action?.()).then(() => this.markDecided()));
    this.isWorking = false;
    this.update();
    this.monitor.refresh();
  }

  render(): JSX.Element {
    if (!this.offer) return <></>;
    const { text, accept, decline } = this.offer;
    return (
      <>
        <span role="status" title={text}>{this.isWorking ? 'Waiting for the kernel…' : text}</span>
        <Button data-primary disabled={this.isWorking} onClick={() => this.choose('Cannot resume', accept)}>Resume</Button>
        <Button disabled={this.isWorking} onClick={() => this.choose('Cannot start fresh', decline)}>Start Fresh</Button>
      </>
    );
  }
}
