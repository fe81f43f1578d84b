/** The history panel: the version tree, and the details of the selected version. */
import type { Kernel } from '@jupyterlab/services';
import { Button, HTMLSelect, historyIcon, ReactWidget } from '@jupyterlab/ui-components';
import React, { useEffect, useState } from 'react';

import { HttpError } from '../../common/api';
import { errorMessage, formatBytes, formatDuration, formatTime, plural } from '../../common/format';
import { checkOut, reportFailure, restore, restoreVariable, tagVersion } from './actions';
import { type Diff, type Log, requestKernel, type Variable, type Version } from './api';
import { foldIdleSaves, Graph, layOutGraph, type Step } from './graph';
import { foldRuns, lastWorkOf, outcomeOf, type Row } from './history-rows';
import type { StatusMonitor } from './monitor';
import { Note } from './note';
import { describePlace, RunTimeline } from './run-timeline';
import { ContinueFromHere } from './savepoint';
import { describeMirror } from './status';
import { DiskUse } from './storage';
import { UnfinishedOffer } from './unfinished';

const PAGE_VERSIONS = 100;
const MAX_VARIABLES = 200;
const AUTOMATIC_BRANCH = /^run-\d+$/; // the graph shows them
const ALL = 'all';

/** Runs a version query whenever an argument changes. The previous result stays until then. */
function useQuery<T>(kernelId: string, query: string, revision = ''): { value?: T; error?: unknown } {
  const [result, setResult] = useState({});
  useEffect(() => {
    let wanted = true;
    requestKernel<T>(kernelId, `versions?${query}`).then(
      value => wanted && setResult({ value }),
      error => wanted && setResult({ error })
    );
    return () => void (wanted = false);
  }, [kernelId, query, revision]);
  return result;
}

const NO_VERSIONS = <Note>No versions yet. Each cell that you run saves one.</Note>;

/** Why a version cannot be compared or checked out, or empty. */
function explainMissingState(version: Version): string {
  if (version.damaged) return `This version is damaged: ${version.damaged}`;
  if (version.coalesced) return "This cell's changes were saved together with those of a later cell.";
  return version.restore === 'replay' ? 'This kernel does not save variables. Use reitos replay to run its cells.' : '';
}

function ChangeRow({ variable, change }: { variable: Variable; change: string }): JSX.Element {
  const { name, type, bytes, kind, reason, value, before } = variable;
  const shown = before && before !== value ? `${before} → ${value ?? '?'}` : value;
  return (
    <tr>
      <td title={`${name}: ${type}`}>
        <code>{name}</code> <small>{type.split('.').pop()}</small>
        {shown && <code className="reitos-Value">{shown}</code>}
      </td>
      <td data-change={change}>{change}</td>
      <td title={reason}>{kind === 'missing' ? 'not saved' : formatBytes(bytes)}</td>
    </tr>
  );
}

function Variables({ kernel, monitor, version }: KernelProps & { version: number }): JSX.Element {
  const { value, error } = useQuery<{ names: Variable[] }>(kernel.id, `what=show&version=${version}`);
  if (!value) return <Note>{error ? errorMessage(error) : 'Loading…'}</Note>;
  const rows = value.names.filter(({ internal }) => !internal).sort((a, b) => a.name.localeCompare(b.name));
  if (!rows.length) return <Note>This version has no variables.</Note>;
  const restoreOne = (name: string) =>
    reportFailure('Cannot restore', restoreVariable(kernel, version, name)).then(() => monitor.refresh());
  return (
    <table className="reitos-Changes reitos-Variables">
      <thead><tr><th>Variable</th><th>Size</th><th aria-label="Action" /></tr></thead>
      <tbody>
        {rows.map(({ name, type, bytes, kind, reason }) => (
          <tr key={name}>
            <td title={`${name}: ${type}`}><code>{name}</code> <small>{type.split('.').pop()}</small></td>
            <td title={reason}>{kind === 'missing' ? 'not saved' : formatBytes(bytes)}</td>
            <td>
              {kind === 'name' && !name.includes('.') && (
                <Button small aria-label={`Restore ${name}`} onClick={() => restoreOne(name)}>Restore</Button>
              )}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Changes({ kernelId, from, to }: { kernelId: string; from: string; to: number }): JSX.Element {
  const { value, error } = useQuery<Diff>(kernelId, `what=diff&to=${to}${from && `&from=${from}`}`);
  if (!value) return <Note>{error ? errorMessage(error) : 'Loading…'}</Note>;
  const rows = (['added', 'changed', 'removed'] as const)
    .flatMap(change => value[change].map(variable => ({ ...variable, change })))
    .filter(({ internal }) => !internal);
  if (!rows.length) return <Note>No variable differs.</Note>;
  return (
    <>
      <table className="reitos-Changes">
        <thead><tr><th>Variable</th><th>Change</th><th>Size</th></tr></thead>
        <tbody>
          {rows.slice(0, MAX_VARIABLES).map(row => (
            <ChangeRow key={`${row.change} ${row.name}`} variable={row} change={row.change} />
          ))}
        </tbody>
      </table>
      {rows.length > MAX_VARIABLES && <Note>And {rows.length - MAX_VARIABLES} more; %reitos diff lists all.</Note>}
    </>
  );
}

function Source({ kernelId, version }: { kernelId: string; version: number }): JSX.Element {
  const { value, error } = useQuery<{ cell?: { source: string } }>(kernelId, `what=show&version=${version}`);
  return <pre className="reitos-Source" tabIndex={0}>{error ? errorMessage(error) : value?.cell?.source}</pre>;
}

interface KernelProps {
  kernel: Kernel.IKernelConnection;
  monitor: StatusMonitor;
}

function Details({ kernel, monitor, entry, row, log }: KernelProps & { entry: Step; row: Row; log: Log }): JSX.Element {
  const [from, setFrom] = useState('');
  const { version } = entry;
  const problem = explainMissingState(entry);
  // Without a parent to compare with, only the cell's own changes can be listed.
  const parent = log.versions.find(other => other.version === entry.parent && !other.coalesced);
  const base = from || String((entry.ownVersion && parent?.version) ?? '');
  const perform = (title: string, operation: Promise<void>) =>
    reportFailure(title, operation).then(() => monitor.refresh());
  return (
    <section className="reitos-Details" aria-label={`Version ${version}`}>
      <div className="reitos-Details-header">
        <h3>Version {version}</h3>
        <Button small disabled={entry.coalesced} onClick={() => perform('Cannot tag', tagVersion(kernel, version))}>
          Tag
        </Button>
        <Button small disabled={Boolean(problem)} onClick={() => perform('Cannot go back', checkOut(kernel, version))}>
          Go Back
        </Button>
      </div>
      {entry.autosave && <ContinueFromHere monitor={monitor} version={version} latest={lastWorkOf(row).version} details={entry.autosave} />}
      {!entry.damaged && <Source kernelId={kernel.id} version={entry.ownVersion ?? version} />}
      {problem ? <Note>{problem}</Note> : (
        <>
          <HTMLSelect aria-label="Compare with" value={from} onChange={event => setFrom(event.target.value)}>
            <option value="">Changes made by this cell</option>
            <option value={ALL}>All variables</option>
            {log.versions.filter(other => other !== entry && !explainMissingState(other)).map(other => (
              <option key={other.version} value={other.version}>
                Changes from v{other.version} {other.tags?.join(' ')}
              </option>
            ))}
          </HTMLSelect>
          {from === ALL ? <Variables kernel={kernel} monitor={monitor} version={version} /> : (
            <Changes key={from} kernelId={kernel.id} from={base} to={base ? version : entry.ownVersion ?? version} />
          )}
        </>
      )}
    </section>
  );
}

/** Returns how many savepoints a run has, and the place of the last one unless the run has finished. */
function describeProgress(row: Row): string {
  const savepoints = row.steps.flatMap(step => step.autosave ?? []);
  if (!savepoints.length) return '';
  const count = plural(savepoints.length, 'savepoint');
  return outcomeOf(lastWorkOf(row)) ? `${describePlace(savepoints[0])} · ${count}` : count;
}

/** Returns the duration of all attempts. Each version has the time since the start of its own attempt. */
function sumSeconds({ steps }: Row): number {
  const attempts = new Map([...steps].reverse().map(step => [step.started, step.seconds ?? 0]));
  return [...attempts.values()].reduce((sum, seconds) => sum + seconds);
}

function Summary({ row, current }: { row: Row; current: boolean }): JSX.Element {
  const entry = lastWorkOf(row);
  // A button's command has no count of its own.
  const count = entry.kind !== 'idle' && !/^%reitos (checkout|restore|recompute|undo)/.test(entry.summary ?? '') &&
    entry.execution_count;
  const progress = describeProgress(row);
  const outcome = outcomeOf(entry);
  const started = row.steps.at(-1)?.started;
  return (
    <span className="reitos-Version-text">
      <code>{count ? <span className="reitos-Count">[{count}] </span> : null}{entry.summary ?? 'Damaged version'}</code>
      {progress && <small title={progress}>{progress}</small>}
      <small>
        <b>v{row.version}</b>
        {current && <span className="reitos-Badge" data-kind="current">current</span>}
        {outcome && <span className="reitos-Badge" data-kind={outcome}>{outcome}</span>}
        {row.steps.flatMap(step => step.tags ?? []).map(tag => <span key={tag} className="reitos-Badge" data-kind="tag">{tag}</span>)}
        {started && <span>{formatTime(started)} · {formatDuration(sumSeconds(row))}</span>}
        {row.steps.flatMap(step => step.branches ?? []).filter(branch => !AUTOMATIC_BRANCH.test(branch))
          .map(branch => <span key={branch} className="reitos-Badge">{branch}</span>)}
      </small>
    </span>
  );
}

function RestoreOffer({ kernel, monitor }: KernelProps): JSX.Element {
  const restorable = monitor.status?.restorable;
  if (!restorable) return <></>;
  const onClick = () => reportFailure('Cannot restore', restore(kernel, restorable.version)).then(() => monitor.refresh());
  return (
    <p className="reitos-Offer">
      <span>The kernel is empty. Its last variables are from {formatTime(restorable.saved)}.</span>
      <Button small onClick={onClick}>Restore</Button>
    </p>
  );
}

/** Stays the same when further changes are folded into the step. */
const identify = (step: Step) => step.ownVersion ?? step.version;

/** Returns the user's choice. Without one, it returns the last savepoint of a run in progress, or else the current version. */
function findSelected({ versions, head }: Log, chosen: number | undefined, hasOpenRun: boolean): Step {
  const [newest] = versions;
  if (chosen) return versions.find(step => identify(step) === chosen) ?? newest;
  if (hasOpenRun && newest.autosave) return newest;
  return versions.find(step => step.version === head) ?? newest;
}

function History({ kernel, monitor }: KernelProps): JSX.Element {
  const [limit, setLimit] = useState(PAGE_VERSIONS);
  const [chosen, setChosen] = useState<number>();
  const { versions, report } = monitor.status ?? {};
  const progress = report?.running && JSON.stringify([report.running, versions?.pending]); // a savepoint moves no head
  const revision = `${monitor.revision} ${versions?.version} ${progress} ${monitor.error}`;
  const { value, error } = useQuery<Log>(kernel.id, `limit=${limit}`, revision);
  const log = value && { ...value, versions: foldIdleSaves(value.versions, value.head) };
  if (log?.count === 0 || (error instanceof HttpError && error.status === 404)) return NO_VERSIONS;
  if (!log) return <Note>{error ? `Cannot read the history: ${errorMessage(error)}` : 'Loading…'}</Note>;
  const rows = foldRuns(log.versions);
  const graph = layOutGraph(rows);
  const lanes = Math.max(...graph.map(({ lane }) => lane)) + 1;
  const selected = findSelected(log, chosen, Boolean(report?.running ?? report?.unfinished));
  const selectedRow = rows.find(row => row.steps.includes(selected)) ?? rows[0];
  const isCurrent = (row: Row) => row.steps.some(step => step.version === log.head);
  return (
    <>
      <RestoreOffer kernel={kernel} monitor={monitor} />
      <ol className="reitos-Versions" aria-label={plural(log.count, 'version')}>
        {rows.map((row, i) => (
          <li key={row.key}>
            <button className="reitos-Version" aria-pressed={row === selectedRow} onClick={() => setChosen(identify(row.steps[0]))}>
              <Graph row={graph[i]} lanes={lanes} current={isCurrent(row)} />
              <Summary row={row} current={isCurrent(row)} />
            </button>
          </li>
        ))}
        {log.count > limit && (
          <li className="reitos-Note">
            <Button small onClick={() => setLimit(limit + PAGE_VERSIONS)}>Show Older Versions</Button>
          </li>
        )}
      </ol>
      {(selectedRow.steps.length > 1 || selected.autosave) && (
        <RunTimeline key={selectedRow.key} steps={selectedRow.steps} selected={selected} head={log.head} onSelect={setChosen} />
      )}
      <Details key={identify(selected)} kernel={kernel} monitor={monitor} entry={selected} row={selectedRow} log={log} />
    </>
  );
}

export class HistoryPanel extends ReactWidget {
  private showsDiskUse = false;

  constructor(private readonly monitor: StatusMonitor) {
    super();
    this.id = 'reitos-history';
    this.title.icon = historyIcon;
    this.title.caption = 'REITOS History';
    this.addClass('reitos-History');
    monitor.changed.connect(() => this.update());
  }

  protected onAfterShow(): void {
    this.update();
  }

  render(): JSX.Element {
    if (!this.isVisible) return <></>; // a hidden panel sends no queries
    const mirror = this.monitor.mirror && describeMirror(this.monitor.mirror);
    const toggle = () => {
      this.showsDiskUse = !this.showsDiskUse;
      this.update();
    };
    return (
      <>
        <div className="reitos-History-header">
          {this.showsDiskUse ? <h2>Disk use</h2> : <h2>History <span>{this.monitor.panel?.title.label}</span></h2>}
          <Button small onClick={toggle}>{this.showsDiskUse ? 'Versions' : 'Disk Use'}</Button>
        </div>
        <UnfinishedOffer monitor={this.monitor} />
        {mirror?.tone === 'warning' && <Note>{mirror.detail}</Note>}
        {this.showsDiskUse ? <DiskUse /> : this.renderContent()}
      </>
    );
  }

  private renderContent(): JSX.Element {
    const { kernel, status } = this.monitor;
    if (!kernel || !status) return <Note>Open a notebook with a REITOS kernel to see its versions.</Note>;
    if (status.keeps_state === null && status.state === 'starting') return <Note>The kernel is starting…</Note>;
    return status.empty_history ? NO_VERSIONS : <History key={kernel.id} kernel={kernel} monitor={this.monitor} />;
  }
}
