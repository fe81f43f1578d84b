/** Continues a cell that a crash interrupted. */
import { NotebookActions, type NotebookPanel } from '@jupyterlab/notebook';

import type { Autosave } from './api';

/** Runs the command in a new cell below the interrupted one, which keeps the output that it has so far. */
export async function continueCell(panel: NotebookPanel, { command, source }: Autosave): Promise<void> {
  const { content, model, sessionContext } = panel;
  if (!model) return;
  const found = content.widgets.findIndex(cell => cell.model.sharedModel.getSource().startsWith(source));
  const above = found < 0 ? content.activeCellIndex : found;
  if (content.widgets[above + 1]?.model.sharedModel.getSource() !== command) {
    const resources = content.widgets[found]?.model.getMetadata('reitos');
    const metadata = resources ? { reitos: resources, trusted: true } : { trusted: true };
    model.sharedModel.insertCell(above + 1, { cell_type: 'code', source: command, metadata });
  }
  content.activeCellIndex = above + 1;
  await NotebookActions.runCells(content, [content.widgets[above + 1]], sessionContext);
}
