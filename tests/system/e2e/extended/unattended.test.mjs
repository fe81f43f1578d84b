// Run All, two crashes, reloads, a closed tab and a lost terminal: the notebook finishes with one log.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

import { notebook, runAll, startBrowser, takePicture, waitForKernel } from '../browser.mjs';
import { until } from '../daemon.mjs';
import { assertAccessible, Lab, press } from '../interface.mjs';
import { startFixture } from './python-fixture.mjs';

const CELLS = [
  'import os, time\nfrom tqdm.auto import tqdm\nlosses = []\ndef score(): return len(losses)',
  `for epoch in tqdm(range(5)):
    losses.append(epoch); print("epoch", epoch)
    while not os.path.exists(f"go{epoch}"): time.sleep(0.02)`,
  'print("score", score())',
  'print("the end")'
];
const LOG = /^epoch 0\s+epoch 1\s+epoch 2\s+epoch 3\s+epoch 4\s*$/;

async function pictureBothThemes(lab, name) {
  for (const theme of ['Dark', 'Light']) {
    await lab.execute('apputils:change-theme', { theme: `JupyterLab ${theme}` });
    await lab.page.locator(`body[data-jp-theme-name="JupyterLab ${theme}"]`).waitFor({ state: 'attached' });
    await lab.page.locator('#jupyterlab-splash').waitFor({ state: 'detached' });
    await assertAccessible(lab.page, '.reitos-Unfinished', '.reitos-Status');
    await takePicture(lab.page, { name: `${name} ${theme}` });
  }
}

async function awaitSavepoint(server) {
  const [{ id, pid }] = (await server.api('GET', 'reitos/api/kernels')).kernels;
  await until('a savepoint', async () => (await server.api('GET', `reitos/api/kernels/${id}/versions`)).versions
    .some(({ autosave }) => autosave?.resumable), 120);
  return pid;
}

async function checkUnfinished(lab, kind) {
  await lab.indicator('Cell [2] unfinished').waitFor();
  await lab.page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save());
  await lab.page.reload();
  await waitForKernel(lab.page);
  await lab.indicator('Cell [2] unfinished').click();
  await lab.page.locator('.reitos-History').getByText('Continue and Run 2 Queued Cells').waitFor();
  await pictureBothThemes(lab, `${kind} unfinished`);
  assert.doesNotMatch(await lab.cell(1).innerText(), /Error displaying widget|0\/5|%reitos continue/);
  await lab.run(3);
  await lab.output(3, 'the end').waitFor();
  await lab.run(2);
  await lab.dialog.getByText('This cell uses score, but cell [2] did not finish').waitFor();
  await takePicture(lab.page, { name: `${kind} question` });
  await press(lab.dialog, 'Cancel');
  const [dashboard] = await Promise.all([lab.page.waitForEvent('popup'), lab.execute('reitos:open-dashboard')]);
  await dashboard.getByText('cell [2] unfinished').waitFor();
  await takePicture(dashboard, { name: `${kind} dashboard` });
  await dashboard.close();
  assert.equal(await lab.output(2, 'score').count(), 0);
}

for (const [kind, kernel] of [['reitosd', 'python3'], ['stock', 'reitos-python3']]) {
  test(`${kind}: Run All finishes overnight`, async context => {
    const fixture = await startFixture('tests/system/e2e/extended/unattended_lab.py', kind);
    let [server] = fixture.servers;
    const file = join(server.root, 'night.ipynb');
    const release = (...epochs) => epochs.forEach(epoch => writeFileSync(join(server.root, `go${epoch}`), ''));
    writeFileSync(file, notebook(...CELLS).replace('python3', kernel));
    const { page, close } = await startBrowser(server, 'lab/tree/night.ipynb');
    const lab = new Lab(page);
    try {
      await waitForKernel(page);
      await runAll(page);
      release(0);
      await lab.output(1, 'epoch 1').waitFor();
      process.kill(await awaitSavepoint(server), 'SIGKILL');
      await checkUnfinished(lab, kind);
      await press(lab.cell(1), 'Always Continue Automatically');
      release(1);
      await lab.output(1, /^epoch 0\s+epoch 1\s+epoch 2\s*$/).waitFor();
      await lab.cell(1).locator('.reitos-Unfinished').waitFor({ state: 'detached' });
      const pid = await awaitSavepoint(server);
      await takePicture(page, { name: `${kind} continued` });

      await page.goto('about:blank');
      process.kill(server.pid, 'SIGHUP');
      process.kill(pid, 'SIGKILL');
      release(2);
      await until('output without a server', () => readFileSync(file, 'utf8').includes('epoch 3'), 120);
      fixture.send('start');
      [server] = await fixture.readServers();
      await page.goto(`${server.url}lab/tree/night.ipynb?token=${server.token}`);
      await lab.indicator('Protected: checked').waitFor();
      await lab.cell(1).locator('.jp-InputPrompt', { hasText: '*' }).waitFor();
      release(3, 4);
      await lab.output(2, 'score 5').waitFor();
      await lab.output(1, LOG).waitFor();
      await pictureBothThemes(lab, `${kind} morning`);
      await page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save());
      const [line, bar, log, ...rest] = JSON.parse(readFileSync(file, 'utf8')).cells[1].outputs;
      assert.match(String(line.data['text/plain']), /^The kernel crashed at .* continued automatically/);
      assert.deepEqual(Object.keys(bar.data), ['text/plain']);
      assert.match(String(bar.data['text/plain']), /^100%.* 5\/5/);
      assert.match(log.text.join(''), LOG);
      assert.deepEqual(rest, []);
    } finally {
      await takePicture(page, context);
      await close();
      await fixture.close();
    }
  });
}
