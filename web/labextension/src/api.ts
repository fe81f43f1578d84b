/** Requests to the daemon. They work while the kernel is busy or asleep. */
import { URLExt } from '@jupyterlab/coreutils';
import { ServerConnection } from '@jupyterlab/services';

import { type Lease, readReply, type Tenant } from '../../common/api';
import type { Loss } from '../../common/loss';
import type { Verification } from '../../common/verification';

const TIMEOUT_MS = 30_000;
const SLOW_TIMEOUT_MS = 600_000;

/** The name of the error with which a paused cell ends. */
export const PAUSED_ERROR = 'CellPaused';

export interface Recovery {
  id: string;
  version: number | null;
  /** Why the previous process ended, as in messages/stops.toml. */
  cause?: string;
  /** Nothing is loaded until the first cell runs. */
  deferred?: boolean;
  /** When the deferred version was saved. */
  saved?: string;
  error: string | null;
  /** Execution counts of the first and last cell that were not saved. */
  lost_cells: [number, number] | null;
  recomputable?: string[];
}

/** A savepoint inside the cell that a crash interrupted. */
export interface Autosave {
  /** The cell that continues from it. */
  command: string;
  /** The start of the interrupted cell's source. */
  source: string;
  where: string;
  /** If false, the command only restores the variables. */
  resumable: boolean;
  cell_id?: string;
  count?: number;
  /** The last run of the cell has no savepoint, and this one has the variables of an earlier run. */
  earlier_run?: boolean;
}

/** A cell that ended early after a savepoint, until it is continued, run again or dismissed. */
export interface Unfinished extends Autosave {
  count: number;
  /** Absent after a crash or stop. Otherwise the variables are as the cell left them. */
  cause?: 'error' | 'interrupt' | 'pause';
  /** Of its savepoint. */
  version: number;
  time: string;
  /** The IDs of the cells that waited behind it. */
  queued: string[];
  /** Why its results may differ from an undisturbed run, which `command` accepts. */
  inexact: string | null;
  /** What runs again before it continues, if its savepoint has gaps. */
  set_up?: string;
  /** Why its savepoint is not offered, if that has failed to load or to continue. */
  failure?: string;
  /** The variables that it changes; null if they are too many. */
  changes: string[] | null;
}

export interface Restorable {
  version: number;
  saved: string;
  cause: string;
}

/** An `input()` of the running cell that has no answer yet. `session` is the client that ran the cell. */
export interface PendingInput {
  msg_id: string;
  session: string;
  cell_id: string;
  prompt: string;
  password: boolean;
}

export interface KernelStatus {
  managed: boolean;
  /** Jupyter Server has started this Python kernel without REITOS. */
  unprotected?: boolean;
  state: string;
  keeps_state: boolean | null;
  input?: PendingInput | null;
  /** From the kernel's status file. */
  report: {
    version: number | null;
    off: boolean;
    capturing: boolean;
    failure: string | null;
    unsaved: Record<string, string>;
    unrestored: string[];
    /** What PyTorch holds between cells, if GPUs are not shared. */
    gpu_bytes?: number;
    recovery: Recovery | null;
    autosave?: Autosave;
    unfinished?: Unfinished;
    /** Of the last cell that has continued in this process. */
    verification?: Verification;
    /** Once a savepoint of the running cell has been due. */
    running?: {
      can_continue: boolean;
      detail: string;
      savepoint?: { continued_from: number } | null;
      protection?: { state: 'checked' | 'unchecked' | 'unprotected' | 'failed'; where: string };
      long_interval?: { minutes: number; detail: string };
    };
  } | null;
  /** From the daemon; null unless a process is connected to it. */
  versions: { version: number; pending: number; failed: string | null } | null;
  empty_history?: boolean;
  /** The last state of an earlier run, while this kernel has no version. */
  restorable?: Restorable;
  leases?: Lease[];
  tenant?: Tenant;
  gpus?: number;
  cores?: number;
  devices_error?: string;
}

/** Of a version that is an automatic savepoint. The optional texts are absent in those of earlier releases. */
export interface SavepointDetails {
  resumable: boolean;
  where: string;
  obstacle: string | null;
  inexact?: boolean;
  time?: string;
  counters?: string;
  output?: string;
  loss?: Loss;
}

export interface Version {
  version: number;
  parent: number | null;
  /** If set, the fields below are absent. */
  damaged?: string;
  kind?: string;
  summary?: string;
  started?: string;
  seconds?: number;
  status?: string;
  /** The name of the cell's exception, and its code if REITOS has raised it. */
  ename?: string;
  error_code?: string;
  /** The same in all versions of a cell with savepoints, however often it has continued. */
  execution?: string;
  execution_count?: number;
  tags?: string[];
  branches?: string[];
  coalesced?: boolean;
  restore?: string;
  autosave?: SavepointDetails;
}

export interface Log {
  head: number | null;
  count: number;
  versions: Version[];
}

export interface Variable {
  name: string;
  type: string;
  bytes: number;
  kind: 'name' | 'ambient' | 'missing';
  reason?: string;
  /** Not one of the user's variables. */
  internal?: boolean;
  /** A short value or a shape; `before` is that of the older version. */
  value?: string;
  before?: string;
}

export type Diff = Record<'added' | 'changed' | 'removed', Variable[]>;

export interface Mirror {
  folder: string;
  state: 'current' | 'copying' | 'failing' | 'stalled';
  reason: string | null;
  /** A damaged file was skipped. */
  notice: string | null;
  /** Everything that was saved before this time is in the mirror. */
  mirrored_until: string | null;
}

interface RequestOptions {
  method?: string;
  body?: object;
  /** The daemon reads the whole store. */
  slow?: boolean;
}

/** `path` is below /reitos. */
export async function request<T>(path: string, { method = 'GET', body, slow }: RequestOptions = {}): Promise<T> {
  const settings = ServerConnection.makeSettings();
  const url = `${URLExt.join(settings.baseUrl, 'reitos')}/${path}`;
  const init = { method, body: JSON.stringify(body), signal: AbortSignal.timeout(slow ? SLOW_TIMEOUT_MS : TIMEOUT_MS) };
  return readReply(await ServerConnection.makeRequest(url, init, settings));
}

/** GET, or POST if there is a body. */
export function requestKernel<T>(kernelId: string, path: string, body?: object): Promise<T> {
  return request(`api/kernels/${encodeURIComponent(kernelId)}/${path}`, { method: body ? 'POST' : 'GET', body });
}
