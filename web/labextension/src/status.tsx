/** The status item: whether the kernel's state is saved and mirrored, and whether it has a GPU. */
import type { NotebookPanel } from '@jupyterlab/notebook';
import { ReactWidget } from '@jupyterlab/ui-components';
import React from 'react';

import { holdsGpu, isWaiting, type Tenant } from '../../common/api';
import { formatBytes, formatTime, plural } from '../../common/format';
import { summarizeVerification, type Verification } from '../../common/verification';
import { releaseGpu, reportFailure } from './actions';
import type { KernelStatus, Mirror } from './api';
import type { StatusMonitor } from './monitor';
import { protectKernel } from './protect';
import { countOf, describeUnfinished, unfinishedOf } from './unfinished';

interface Indication {
  tone: 'good' | 'active' | 'warning' | 'bad' | 'neutral';
  label: string;
  detail: string;
}

function notSaved(reason: string, advice: string): Indication {
  return { tone: 'bad', label: `Not saved: ${reason}`, detail: `Not saved: ${reason}. ${advice}` };
}

function describeEmptyKernel({ restorable, empty_history }: KernelStatus): Indication {
  if (restorable) {
    const { version, saved } = restorable;
    const detail = `This kernel has no variables. Click to restore those of ${formatTime(saved)}.`;
    return { tone: 'neutral', label: `Empty kernel, v${version} can be restored`, detail };
  }
  const detail = 'Variables are saved after each cell.';
  if (empty_history) return { tone: 'neutral', label: 'Nothing to save', detail };
  return { tone: 'neutral', label: 'Empty kernel', detail: `${detail} Click to see earlier versions.` };
}

export function describeMirror({ folder, state, reason, notice, mirrored_until }: Mirror): Indication {
  const until = mirrored_until ? `what was saved before ${formatTime(mirrored_until)}` : 'nothing yet';
  const detail = (text: string) => [text, notice].filter(Boolean).join('\n');
  if (state === 'failing' || state === 'stalled') {
    const why = reason ?? 'the mirror does not answer';
    const text = `Not mirrored: ${why}\nVersions are still saved on this machine. ${folder} has ${until}.`;
    return { tone: 'warning', label: 'Not mirrored', detail: detail(text) };
  }
  if (state === 'copying') return { tone: 'active', label: 'Mirroring…', detail: detail(`${folder} has ${until}.`) };
  return { tone: notice ? 'warning' : 'good', label: 'Mirrored', detail: detail(`All saved versions are in ${folder}.`) };
}

function describeSave(panel: NotebookPanel | null, status: KernelStatus): Indication {
  const { state, keeps_state, report, versions } = status;
  if (state === 'starting' || state === 'restarting') {
    return { tone: 'active', label: 'Starting…', detail: 'The kernel is starting.' };
  }
  if (state === 'dead') return { tone: 'bad', label: 'Kernel stopped', detail: 'Its saved versions are kept.' };
  if (!keeps_state) return notSaved('this kernel keeps no state', 'In Python, %reitos status gives the reason.');
  if (report?.off) return notSaved('saving is off', 'Run %reitos on to enable it.');
  const failure = versions?.failed ?? report?.failure;
  if (failure) return notSaved(failure, 'Earlier versions are kept.');
  if (!versions && state !== 'asleep') {
    return { tone: 'warning', label: 'Connecting…', detail: 'Saving resumes when the kernel reaches the server.' };
  }
  if (report?.capturing || versions?.pending) {
    return { tone: 'active', label: 'Saving…', detail: 'The latest changes are not on disk yet.' };
  }
  const unfinished = unfinishedOf(status);
  if (unfinished?.failure) {
    const label = `Cell [${countOf(panel, unfinished)}] cannot continue`;
    return { tone: 'warning', label, detail: describeUnfinished(panel, unfinished) };
  }
  if (unfinished) {
    const detail = `${describeUnfinished(panel, unfinished)} Click to continue or dismiss it.`;
    const cell = `Cell [${countOf(panel, unfinished)}]`;
    if (unfinished.cause === 'pause') return { tone: 'neutral', label: `${cell} paused`, detail };
    return { tone: 'warning', label: `${cell} unfinished`, detail };
  }
  const version = versions?.version ?? report?.version;
  if (state === 'busy' && report?.running) {
    const { can_continue, detail, long_interval, protection } = report.running;
    if (protection?.state === 'failed' || protection?.state === 'unprotected') {
      return { tone: 'warning', label: 'Not protected', detail };
    }
    if (can_continue && long_interval) {
      const start = protection?.state === 'checked' ? 'Protected: savepoints' : 'Savepoints';
      const label = `${start} every ${long_interval.minutes} min`;
      return { tone: 'warning', label, detail: `${long_interval.detail} ${detail}` };
    }
    if (protection?.state === 'checked') {
      // A place without counters describes a line of code, which is too long for the bar.
      const place = protection.where.startsWith('at ') ? ` ${protection.where}` : '';
      return { tone: 'good', label: `Protected: checked${place}`, detail };
    }
    const label = `${version ? `Saved v${version}, cell` : 'Cell'} ${can_continue ? 'can' : 'cannot'} continue`;
    return { tone: can_continue ? 'good' : 'warning', label: protection ? `${label} (not checked)` : label, detail };
  }
  if (!version) return describeEmptyKernel(status);
  const unsaved = Object.entries(report?.unsaved ?? {});
  if (unsaved.length) {
    return {
      tone: 'warning',
      label: `Saved v${version}, except ${unsaved.map(([name]) => name).join(', ')}`,
      detail: unsaved.map(([name, reason]) => `${name} is not saved: ${reason}`).join('\n')
    };
  }
  const running = state === 'busy' ? ' The running cell has no savepoint yet.' : '';
  return {
    tone: 'good',
    label: `Saved v${version}${state === 'asleep' ? ', asleep' : ''}`,
    detail: `The kernel's variables are on disk as version ${version}.${running}`
  };
}

function describeVerification(verification: Verification): Indication {
  const { tone, label } = summarizeVerification(verification);
  return { tone, label: `Continued: ${label}`, detail: verification.text };
}

function describeTenant({ state, running, memory, checkpointable }: Tenant): Indication {
  const size = formatBytes(memory);
  if (state !== 'resident') {
    return { tone: 'neutral', label: `GPU: ${size} on the host`, detail: 'It returns to a GPU at its next use.' };
  }
  const label = `GPU: ${size} ${running ? 'in use' : 'resident'}`;
  if (!checkpointable) {
    const detail = 'This process cannot be checkpointed, so its memory is freed for others only by a restart.';
    return { tone: 'warning', label: `${label}, cannot give way`, detail };
  }
  return { tone: running ? 'active' : 'neutral', label, detail: 'It moves to the host if others need the memory.' };
}

function describeLease({ leases = [], tenant, gpus, devices_error }: KernelStatus): Indication | null {
  if (devices_error) return { tone: 'warning', label: 'Resources unknown', detail: devices_error };
  const waiting = leases.find(isWaiting);
  if (waiting) {
    const queue = waiting.need.includes('gpu') ? 'GPU queue' : 'Queue';
    const label = waiting.state === 'paused' ? 'Paused for other cells' : `${queue}: position ${waiting.before + 1}`;
    return { tone: 'warning', label, detail: waiting.why || `Waiting for ${waiting.need}.` };
  }
  const held = leases.find(holdsGpu);
  if (tenant && !held?.until && !held?.reason) return describeTenant(tenant);
  if (held) {
    const count = held.devices.length;
    return {
      tone: held.reason ? 'warning' : 'active',
      label: `${count > 1 ? plural(count, 'GPU') : 'GPU'} held${held.until && ` until ${formatTime(held.until)}`}`,
      detail: held.reason ? `Cannot release: ${held.reason}` : held.devices.join(', ')
    };
  }
  return gpus ? { tone: 'neutral', label: 'GPU released', detail: 'This kernel keeps no GPU from others.' } : null;
}

function Indicator({ tone, label, detail, onClick }: Indication & { onClick: () => void }): JSX.Element {
  return <button className="reitos-Indicator" data-tone={tone} title={detail} onClick={onClick}>{label}</button>;
}

export class StatusItem extends ReactWidget {
  constructor(
    private readonly monitor: StatusMonitor,
    private readonly showHistory: () => void,
    private readonly showDashboard: () => void,
    private readonly showHelp: () => void
  ) {
    super();
    this.id = 'reitos-status';
    this.addClass('reitos-Status');
    monitor.changed.connect(() => this.update());
  }

  render(): JSX.Element {
    const help = <button className="reitos-Indicator reitos-HelpButton" onClick={this.showHelp}>What now?</button>;
    return <>{this.renderIndicators()}{(this.monitor.status || this.monitor.unprotected) && help}</>;
  }

  private renderIndicators(): JSX.Element {
    const { status, mirror, error, unprotected, panel, kernel } = this.monitor;
    if (unprotected && panel && kernel) {
      const detail = "This kernel's variables are lost when it stops. Click to turn on REITOS.";
      const protect = () => void reportFailure('Cannot turn on REITOS', protectKernel(panel, kernel.name));
      return <Indicator tone="warning" label="Not saved" detail={detail} onClick={protect} />;
    }
    if (!status) return <></>;
    if (error) return <Indicator tone="bad" label="REITOS unreachable" detail={error} onClick={this.showHistory} />;
    const lease = describeLease(status);
    const idleBytes = status.state === 'idle' ? status.report?.gpu_bytes : 0;
    const verification = status.report?.verification;
    return (
      <>
        <Indicator {...describeSave(panel, status)} onClick={this.showHistory} />
        {verification && <Indicator {...describeVerification(verification)} onClick={this.showHistory} />}
        {mirror && <Indicator {...describeMirror(mirror)} onClick={this.showHistory} />}
        {lease && <Indicator {...lease} onClick={this.showDashboard} />}
        {kernel && !!idleBytes && (
          <Indicator tone="neutral" label={`GPU: ${formatBytes(idleBytes)} idle. Release`}
            detail="Click to free this memory. The kernel sleeps, and the next cell restores its variables."
            onClick={() => void reportFailure('Cannot release the GPU', releaseGpu(kernel))} />
        )}
      </>
    );
  }
}
