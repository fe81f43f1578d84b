// Follows docs/tutorials/first-notebook.md in real time, and records its screenshots and continue.gif in docs/images.
// Run it after `scripts/check.sh setup`:  node record-continue.mjs
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { notebook, openNotebook, startBrowser, waitForKernel } from './browser.mjs';
import { Daemon, repo } from './daemon.mjs';
import { Lab, press } from './interface.mjs';

const tutorial = readFileSync(join(repo, 'docs/tutorials/first-notebook.md'), 'utf8');
const [setup, typo, , training, , check, mistake] = [...tutorial.matchAll(/```python\n(.*?)\n```/gs)].map(found => found[1]);
const [, interval] = tutorial.match(/REITOS_AUTOSAVE_INTERVAL=(\d+)/);
const ENCODE = `import json, sys; from PIL import Image
paths, durations = zip(*json.load(sys.stdin))
first, *rest = (Image.open(path).convert("RGB").quantize(128) for path in paths)
first.save(sys.argv[1], save_all=True, append_images=rest, duration=durations, loop=0)`;

const daemon = new Daemon();
writeFileSync(join(daemon.root, 'train.ipynb'), notebook(setup, typo, '', '', ''));
await daemon.start('--preload', '', '--autosave-interval', interval);
const { page, close } = await startBrowser(daemon, 'lab/tree/train.ipynb');
const lab = new Lab(page);
const frames = [];

async function addFrame(milliseconds) {
  const path = join(daemon.home, `${frames.length}.png`);
  await page.screenshot({ path, animations: 'disabled' });
  frames.push([path, milliseconds]);
}

async function addEpochs(cell, ...epochs) {
  for (const epoch of epochs) {
    await lab.output(cell, `epoch ${epoch}`).waitFor();
    await addFrame(900);
  }
}

const saveImage = (name, clip) => page.screenshot({ path: join(repo, `docs/images/${name}.png`), animations: 'disabled', clip });

try {
  await page.setViewportSize({ width: 1040, height: 660 });
  await waitForKernel(page);
  await lab.execute('application:toggle-left-area');
  await lab.run(0);
  await lab.indicator('Saved v1').waitFor();
  await lab.run(1);
  const offer = page.locator('.jp-Cell .reitos-Unfinished');
  await lab.output(1, 'epoch 3').waitFor();
  await offer.scrollIntoViewIfNeeded();
  await saveImage('typo');
  await lab.edit(1, typo.replace('scor(', 'score('));
  await press(offer, 'Continue');
  await lab.output(1, /accuracy \d/).waitFor();

  await lab.run(2, training);
  await page.evaluate(() => window.jupyterapp.shell.currentWidget.content.scrollToItem(2, 'start'));
  await addEpochs(2, 5, 6, 7, 8);
  const { kernels } = await daemon.api('GET', 'reitos/api/kernels');
  process.kill(kernels[0].pid, 'SIGKILL');
  await offer.scrollIntoViewIfNeeded();
  await addFrame(4000);
  await press(offer, 'Continue');
  await lab.output(2, 'Verified').waitFor();
  await addEpochs(2, 9);
  await lab.cell(2).locator('.jp-InputPrompt', { hasText: /\d/ }).waitFor();
  await addFrame(3000);
  execFileSync(join(repo, 'build/venv/bin/python'), ['-c', ENCODE, join(repo, 'docs/images/continue.gif')],
    { input: JSON.stringify(frames) });

  await lab.run(3, check);
  await lab.output(3, '9').waitFor();
  await lab.run(4, mistake);
  await lab.indicator(/^Saved/).click();
  await lab.version(mistake).click();
  await lab.details.getByRole('row', { name: /^model .* changed/ }).waitFor();
  await lab.execute('reitos:undo');
  await page.getByText('Undid cell').first().waitFor();
  await saveImage('history');

  await page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save());
  await page.goto('about:blank');
  daemon.process.kill('SIGINT');
  await daemon.exited;
  await daemon.start('--preload', '');
  await openNotebook(page, daemon, 'train.ipynb');
  await lab.execute('application:toggle-left-area');
  await lab.bar('Resume').waitFor();
  await saveImage('resume', { x: 0, y: 0, width: 1040, height: 310 });
} finally {
  await close();
  await daemon.stop();
}
