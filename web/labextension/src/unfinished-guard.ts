/**
 * Asks before running a cell that uses what an unfinished cell above it changes, if a crash or stop took those changes away.
 *
 * It compares words, because a reopened notebook's kernel has not loaded its state yet. JupyterLab's
 * signals cannot cancel a run, so it wraps CodeCell.execute. Cells are still submitted in order.
 */
import { Dialog, showDialog } from '@jupyterlab/apputils';
import { CodeCell } from '@jupyterlab/cells';
import type { NotebookPanel } from '@jupyterlab/notebook';

import { message } from '../../common/messages';
import type { Unfinished } from './api';
import { codeCells, findCell, submitted } from './continue';
import type { StatusMonitor } from './monitor';
import { countOf, unfinishedOf } from './unfinished';

const WORD = /[\p{ID_Start}_]\p{ID_Continue}*/gu;
const DEFINITION = /^(?:(?:async +)?def +|class +|(?=\S+ *= *lambda\b))(\p{ID_Continue}+)/u;
const MAX_NAMES = 3;

const wordsOf = (code: string): string[] => code.replace(/^\s*#.*/gm, '').match(WORD) ?? [];

/** `names`, and the notebook's functions and classes that use them. */
function withUsers(names: string[], cells: CodeCell[]): Set<string> {
  const blocks = cells.flatMap(({ model }) => model.sharedModel.getSource().split(/\n(?=[^\s#)])/));
  const found = new Set(names);
  for (let size = 0; size < found.size; ) {
    size = found.size;
    for (const block of blocks) {
      const name = DEFINITION.exec(block)?.[1];
      if (name && wordsOf(block).some(word => found.has(word))) found.add(name);
    }
  }
  return found;
}

function findUses(panel: NotebookPanel, cell: CodeCell, unfinished: Unfinished): string[] {
  const cells = codeCells(panel);
  const owner = findCell(panel, unfinished);
  const source = cell.model.sharedModel.getSource();
  if (!owner || submitted.has(owner) || cells.indexOf(cell) <= cells.indexOf(owner)) return [];
  if (/^%reitos\b/m.test(source)) return [];
  const changed = withUsers(unfinished.changes ?? wordsOf(owner.model.sharedModel.getSource()), cells);
  return [...new Set(wordsOf(source))].filter(word => changed.has(word));
}

async function ask(names: string[], count: number): Promise<boolean> {
  const { button } = await showDialog({
    title: 'Run this cell anyway?',
    body: message('cell-uses-unfinished', { names: names.slice(0, MAX_NAMES).join(', '), count }),
    buttons: [Dialog.cancelButton(), Dialog.warnButton({ label: 'Run Anyway' })],
    defaultButton: 0
  });
  return button.accept;
}

export function guardLaterCells(monitor: StatusMonitor): void {
  const { execute } = CodeCell;
  /** While the dialog is open. Its answer holds for the cells that were started together. */
  let question: Promise<boolean> | undefined;
  const guarded: typeof execute = async (cell, ...rest) => {
    const { panel, status } = monitor;
    const unfinished = unfinishedOf(status);
    if (!question && panel && unfinished && !unfinished.cause) {
      const names = findUses(panel, cell, unfinished);
      if (names.length) question = ask(names, countOf(panel, unfinished)).finally(() => (question = undefined));
    }
    if (question && !(await question)) throw new Error('Canceled'); // JupyterLab expects this word
    submitted.add(cell);
    return execute(cell, ...rest).finally(() => submitted.delete(cell));
  };
  Object.assign(CodeCell, { execute: guarded });
}
