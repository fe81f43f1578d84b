// A reload in the middle of a cell, under either server.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { takePicture, waitForKernel } from './browser.mjs';

export const ASKING_CELL = `import getpass, os, time
from tqdm.notebook import tqdm
for step in tqdm(range(3), mininterval=0, miniters=1):
    if step == 1: name = input("who? ")
    if step == 2: pin = len(getpass.getpass("pin? "))
    print("step", step)
    while step == 1 and not os.path.exists("reloaded"): time.sleep(0.02)
print("hello", name, pin)`;

/** Takes a page that has just started ASKING_CELL. One question is asked before the reload, and one after it. */
export async function checkReload(page, root, server) {
  const box = prompt => page.locator('.jp-Stdin', { hasText: prompt }).locator('input');
  const bar = hasText => page.locator('.widget-html-content', { hasText }).waitFor();
  // Between two side panels, JupyterLab moves the indicator into the toolbar's overflow menu.
  const busy = () => page.locator('.jp-Notebook-ExecutionIndicator[data-status="busy"]').waitFor({ state: 'attached' });
  await box('who?').waitFor();
  await page.reload();
  await bar('1/3');
  await box('who?').fill('Ada');
  await busy();
  await page.locator('#jupyterlab-splash').waitFor({ state: 'detached' });
  await takePicture(page, { name: `${server} reloaded` });
  await box('who?').press('Enter');
  await page.locator('.jp-OutputArea-output', { hasText: 'step 1' }).waitFor();
  writeFileSync(join(root, 'reloaded'), '');
  await bar('2/3');
  await box('pin?').and(page.locator('[type=password]')).pressSequentially('aabb'); // these keys also add cells
  await busy();
  await takePicture(page, { name: `${server} asks again` });
  await box('pin?').press('Enter');
  await page.getByText('hello Ada 4').waitFor();
  await page.locator('.jp-OutputArea-output', { hasText: '3/3' }).waitFor();
  await page.locator('.jp-Stdin').waitFor({ state: 'detached' });
  await waitForKernel(page);
}
