// With default timers, a script diverges. Its user finds the last good savepoint on the dashboard, and continues with a lower rate.
// This takes about ten minutes, in which the script mostly sleeps. docs/images/run.png is a part of its picture "diverged 2 chosen".
import assert from 'node:assert/strict';
import { test } from 'node:test';

import { startBrowser, takePicture } from '../browser.mjs';
import { Daemon } from '../daemon.mjs';
import { assertAccessible, press } from '../interface.mjs';
import { divergingScript, RunDialog, startScript } from '../runs.mjs';

const TRAINING = { timeout: 900_000 };
const GOOD_EPOCHS = 23;

async function readPoints(run) {
  const labels = await run.point(/epoch/).evaluateAll(points => points.map(point => point.getAttribute('aria-label')));
  return labels.map(label => ({ label, epoch: Number(/epoch (\d+)/.exec(label)[1]), loss: Number(/loss ([^,]+)/.exec(label)[1]) }));
}

test('a diverged script continues from its last good savepoint with a lower rate', async context => {
  const daemon = new Daemon();
  await daemon.start('--preload', '');
  const source = divergingScript({ goodEpochs: GOOD_EPOCHS, stepsPerEpoch: 20, wait: 'time.sleep(0.5)' });
  const script = startScript(daemon, 'train.py', source, '--lr', '0.1');
  context.after(async () => {
    script.kill();
    await daemon.stop();
  });
  const { page, errors, close } = await startBrowser(daemon, 'reitos');
  const run = new RunDialog(page, 'train.py');
  try {
    await run.row.locator('.diverged', { hasText: 'NaN' }).waitFor(TRAINING);
    await run.row.getByText('running', { exact: true }).waitFor();
    await takePicture(page, { name: 'diverged 1 list' });
    await run.open();
    await run.pause();
    await script.exited;

    const good = (await readPoints(run)).filter(({ loss }) => loss < 3).at(-1);
    assert.ok(good.epoch <= GOOD_EPOCHS);
    await run.point(good.label).click();
    assert.equal(await run.arguments.inputValue(), '--lr 0.1');
    await run.arguments.fill('--lr 0.01');
    await takePicture(page, { name: 'diverged 2 chosen' });

    const showTerminal = async (pattern, name) => {
      const tab = await run.runInTerminal(daemon, pattern);
      await tab.locator('.jp-Terminal .xterm-screen').waitFor(TRAINING);
      await tab.locator('#jupyterlab-splash').waitFor({ state: 'detached', ...TRAINING });
      await takePicture(tab, { name });
      await tab.close();
    };
    await showTerminal(/lr.*0\.1.*0\.01[^]*--apply/, 'diverged 3 plan');
    await run.apply.check();
    await showTerminal(new RegExp(`epoch ${good.epoch + 1}: loss [\\d.]+, lr 0.01`), 'diverged 4 continued');
    assert.equal((await daemon.api('GET', 'api/terminals')).length, 2, 'JupyterLab has shown these terminals, and started no others');

    await run.point(/epoch (2[5-9]|[3-9]\d),.* loss 0\.\d+$/).first().waitFor(TRAINING);
    await run.pause();
    const points = await readPoints(run);
    assert.ok(points.at(-1).loss < good.loss);
    for (const { label, loss } of points) assert.equal(label.endsWith('abandoned'), !(loss < 3), label);
    await takePicture(run.dialog, { name: 'diverged 5 recovered' });
    await page.emulateMedia({ colorScheme: 'dark' });
    await assertAccessible(page, 'dialog.run');
    await takePicture(page, { name: 'diverged 6 dark' });
    await press(run.dialog, 'Close');
    assert.equal(await run.row.count(), 1);
    assert.deepEqual(errors, []);
  } finally {
    await takePicture(page, context);
    await close();
  }
});
