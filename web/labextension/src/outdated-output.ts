/** Removes output that a crash or a continuation has made wrong or redundant. */
import type { CodeCell } from '@jupyterlab/cells';

type Output = ReturnType<CodeCell['model']['outputs']['toJSON']>[number];
type Display = { data?: Record<string, unknown>; metadata?: { reitos?: { code?: string } } };

const WIDGET_VIEW = 'application/vnd.jupyter.widget-view+json';
const TQDM_TEXT = /\d%\|.*\| |\d\S* \[\d\d:\d\d/;

/** Empty unless the output is a notice of REITOS (messages/README.md). */
export function noticeCodeOf(output: object): string {
  return (output as Display).metadata?.reitos?.code ?? '';
}

function textOf(output: Output): string {
  return String((output as Display).data?.['text/plain'] ?? '');
}

function rewrite({ model }: CodeCell, change: (outputs: Output[]) => Output[]): void {
  const outputs = model.outputs.toJSON();
  const changed = change(outputs);
  if (JSON.stringify(changed) !== JSON.stringify(outputs)) model.outputs.fromJSON(changed);
}

/** The notice of a restore suggests `%reitos continue` for a cell number that continuing replaces. */
export function removeContinueHints(cells: CodeCell[]): void {
  const isHint = (output: Output) => noticeCodeOf(output) === 'restored' && textOf(output).includes('%reitos continue');
  for (const cell of cells) rewrite(cell, outputs => outputs.filter(output => !isHint(output)));
}

/** For a cell whose offer says what the rest of its error does. */
export function shortenCrash(cell: CodeCell): void {
  rewrite(cell, outputs => outputs.map(output => {
    if (output.ename !== 'KernelDied') return output;
    return { ...output, traceback: (output.traceback as string[]).slice(0, 1) };
  }));
}

/**
 * For a cell whose process has ended. Only the tab that ran it can still draw its progress bars; in any other they
 * read "Error displaying widget". Continuing shows new ones.
 */
export function removeLostBars(cell: CodeCell): void {
  if (cell.outputArea.future) return;
  const isBar = (output: Output) => Boolean((output as Display).data?.[WIDGET_VIEW]) && TQDM_TEXT.test(textOf(output));
  rewrite(cell, outputs => outputs.filter(output => !isBar(output)));
}

export function hasCrashed({ model }: CodeCell): boolean {
  return model.outputs.toJSON().some(({ ename }) => ename === 'KernelDied');
}
