// Opens a notebook whose training cell fails, for the tests of the plan.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { notebook, startBrowser, takePicture, waitForKernel } from './browser.mjs';
import { until } from './daemon.mjs';
import { Lab } from './interface.mjs';

/** Runs all cells, and creates the file `fail` once one has a savepoint. Then calls repair(lab, offer, picture). */
export async function failAndRepair(context, server, cells, repair) {
  writeFileSync(join(server.root, 'train.ipynb'), notebook(...cells));
  const { page, errors, close } = await startBrowser(server, 'lab/tree/train.ipynb');
  const lab = new Lab(page);
  const offer = page.locator('.jp-Cell .reitos-Unfinished');
  try {
    await page.setViewportSize({ width: 1400, height: 1400 });
    await waitForKernel(page);
    await lab.execute('notebook:run-all-cells');
    const [{ id }] = (await server.api('GET', 'reitos/api/kernels')).kernels;
    await until('a savepoint', async () => {
      const { versions } = await server.api('GET', `reitos/api/kernels/${id}/versions`).catch(() => ({ versions: [] })); // none yet
      return versions.some(({ autosave }) => autosave?.resumable);
    }, 400);
    writeFileSync(join(server.root, 'fail'), '');
    await offer.getByText('Continue and Run 1 Queued Cell').waitFor();
    await repair(lab, offer, name => takePicture(page, { name: `plan ${name}` }));
    assert.deepEqual(errors, []);
  } finally {
    await takePicture(page, context);
    await close();
  }
}

export const settings = (size, label = 'a') => `import os, time, types
loader = types.SimpleNamespace(size=${size}, label="${label}", sizes=[])`;
export const CELLS = [settings(64), `for epoch in range(4):
    while epoch == 2 and not os.access("fail", os.F_OK): time.sleep(0.02)
    if epoch == 2 and loader.size > 32: raise MemoryError
    loader.sizes.append(loader.size)`, 'print("sizes", loader.sizes)'];
