/** Turns REITOS on for the kernel name of a notebook whose variables are not saved. */
import { Dialog, showDialog } from '@jupyterlab/apputils';
import type { NotebookPanel } from '@jupyterlab/notebook';

import { request } from './api';

export async function protectKernel({ sessionContext }: NotebookPanel, name: string): Promise<void> {
  const { button } = await showDialog({
    title: `Turn on REITOS for ${name}?`,
    body: `Every new ${name} kernel will save its variables, and no notebook is changed. This kernel stays unsaved until `
      + `it is shut down or replaced, which clears its variables. To undo: reitos kernelspec unprotect --kernel ${name}`,
    buttons: [
      Dialog.cancelButton(),
      Dialog.warnButton({ label: 'Turn On and Replace Kernel', actions: ['replace'] }),
      Dialog.okButton({ label: 'Turn On' })
    ]
  });
  if (!button.accept) return;
  await request(`protect/${encodeURIComponent(name)}`, { method: 'POST', slow: true });
  // A restart would reuse the old command.
  if (button.actions.includes('replace')) await sessionContext.changeKernel({ name });
}
