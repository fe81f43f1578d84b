/** Requests about one kernel. The daemon answers them, so they work while the kernel is busy or asleep. */
import { URLExt } from '@jupyterlab/coreutils';
import { ServerConnection } from '@jupyterlab/services';

import { type Lease, readReply } from '../../common/api';

const TIMEOUT_MS = 30_000;

export interface Recovery {
  id: string;
  version: number | null;
  error: string | null;
  /** Execution counts of the first and last cell that were not saved. */
  lost_cells: [number, number] | null;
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
}

export interface KernelStatus {
  managed: boolean;
  state: string;
  keeps_state: boolean | null;
  /** From the kernel's status file. */
  report: {
    version: number | null;
    off: boolean;
    capturing: boolean;
    failure: string | null;
    unsaved: Record<string, string>;
    unrestored: string[];
    recovery: Recovery | null;
    autosave?: Autosave;
  } | null;
  /** From the daemon; null unless a process is connected to it. */
  versions: { version: number; pending: number; failed: string | null } | null;
  empty_history?: boolean;
  leases?: Lease[];
  gpus?: number;
  cores?: number;
  devices_error?: string;
}

export interface Version {
  version: number;
  parent: number | null;
  /** If set, the fields below are absent. */
  damaged?: string;
  summary?: string;
  started?: string;
  seconds?: number;
  status?: string;
  execution_count?: number;
  tags?: string[];
  branches?: string[];
  coalesced?: boolean;
  restore?: string;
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
}

export type Diff = Record<'added' | 'changed' | 'removed', Variable[]>;

/** GET, or POST if there is a body. */
export async function requestKernel<T>(kernelId: string, path: string, body?: object): Promise<T> {
  const settings = ServerConnection.makeSettings();
  const url = `${URLExt.join(settings.baseUrl, 'reitos/api/kernels', encodeURIComponent(kernelId))}/${path}`;
  const init = { method: body ? 'POST' : 'GET', body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) };
  return readReply(await ServerConnection.makeRequest(url, init, settings));
}
