/** The notebooks that have saved state, latest first. */
import React, { useState } from 'react';

import type { Storage, StoredHistory } from '../common/api';
import { formatBytes, formatTime, plural } from '../common/format';
import { usePoll } from './api';
import { Card, Table } from './components';

/** The daemon reads the whole store to answer. */
const POLL_MS = 600_000;
const MAX_ROWS = 10;

/** `notebook` is its path below the server's root, and null if it lies elsewhere. */
function NotebookName({ lineage, notebook, path, status }: StoredHistory): JSX.Element {
  if (notebook && status === 'present') {
    return <a href={`lab/tree/${notebook.split('/').map(encodeURIComponent).join('/')}`}>{notebook}</a>;
  }
  return <>{notebook ?? path ?? `Kernel ${lineage.slice(0, 8)}`}</>;
}

function Histories({ histories, stored }: Storage): JSX.Element {
  if (!histories.length) return <p className="note">Nothing yet. A notebook's variables are saved after each cell.</p>;
  const latest = [...histories].sort((a, b) => (b.last_saved ?? '').localeCompare(a.last_saved ?? '')).slice(0, MAX_ROWS);
  return (
    <>
      <Table columns={['Notebook', 'Last saved', 'Versions', 'Size']}>
        {latest.map(history => (
          <tr key={history.lineage}>
            <td className="wrap"><NotebookName {...history} /></td>
            <td>{history.last_saved && formatTime(history.last_saved)}</td>
            <td>{history.versions}</td>
            <td>{history.bytes === null ? 'damaged' : formatBytes(history.bytes)}</td>
          </tr>
        ))}
      </Table>
      <p className="note">{formatBytes(stored)} for {plural(histories.length, 'notebook')}.</p>
    </>
  );
}

export function SavedWork(): JSX.Element {
  const [revision, setRevision] = useState(0);
  const { value, error } = usePoll<Storage>('store/histories', POLL_MS, revision);
  return (
    <Card title="Saved work" tools={<button onClick={() => setRevision(revision + 1)}>Refresh</button>}>
      {error && <p className="note">Cannot list the saved notebooks: {error}.</p>}
      {value && <Histories {...value} />}
    </Card>
  );
}
