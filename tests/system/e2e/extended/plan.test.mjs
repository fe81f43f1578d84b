import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

import { Daemon, repo } from '../daemon.mjs';
import { press } from '../interface.mjs';
import { CELLS, failAndRepair, settings } from '../plan.mjs';
import { startDaemon } from '../repairs.mjs';

const DATA = `import os, time, torch
from torch.utils.data import DataLoader, TensorDataset
torch.manual_seed(0)
data = TensorDataset(torch.randn(25_600, 8), torch.randn(25_600, 1))`;
const LOADER = 'train_loader = DataLoader(data, batch_size=64, shuffle=True)';
const MODEL = `model = torch.nn.Linear(8, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)
def allocate(batch, epoch):  # a mock of a GPU that fills up
    if not os.access("fail", os.F_OK): time.sleep(0.5 * (epoch == 3))
    elif len(batch) > 32: raise torch.OutOfMemoryError("CUDA out of memory")`;
const TRAINING = `samples, sizes = 0, set()
for epoch in range(1, 5):
    for step, (x, y) in enumerate(train_loader):
        allocate(x, epoch)
        optimizer.zero_grad()
        torch.nn.functional.mse_loss(model(x), y).backward()
        optimizer.step()
        samples += len(x); sizes.add(len(x))
    print("epoch", epoch)`;

function startWithTorch(context) {
  const daemon = new Daemon();
  context.after(() => daemon.stop());
  const folder = join(daemon.home, 'jupyter/kernels/python3');
  const argv = [join(repo, 'build/venv-ml/bin/python'), '-m', 'ipykernel_launcher', '-f', '{connection_file}'];
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'kernel.json'), JSON.stringify({ argv, display_name: 'PyTorch', language: 'python' }));
  daemon.env = { JUPYTER_PATH: join(daemon.home, 'jupyter'), OMP_NUM_THREADS: '1' };
  return daemon.start('--preload', '');
}

test('plan: half the batch size, with default timers', async context => {
  const cells = [DATA, LOADER, MODEL, TRAINING, 'print(samples, sorted(sizes))'];
  await failAndRepair(context, await startWithTorch(context), cells, async (lab, offer, picture) => {
    await picture('out of memory');
    await lab.run(1, LOADER.replace('64', '32'));
    await press(offer, 'Continue and Run 1 Queued Cell');
    await offer.getByRole('row', { name: /train_loader\.batch_size 64 → 32/ }).waitFor({ timeout: 300_000 });
    await picture('shown');
    await press(offer, 'Apply and Continue');
    await lab.output(4, '102400 [32, 64]').waitFor({ timeout: 300_000 });
    await picture('applied');
  });
});

test('plan: restart and run all, first as saved', async context => {
  await failAndRepair(context, await startDaemon(context, '--autosave-interval', '1'), CELLS, async (lab, offer, picture) => {
    await lab.edit(0, settings(32));
    await lab.execute('notebook:restart-run-all');
    await lab.dialog.locator('.jp-mod-accept').click();
    await press(lab.dialog, 'Continue');
    await offer.getByRole('row', { name: /loader\.size 64 → 32/ }).waitFor();
    await picture('after a restart');
    await press(offer, 'Continue as Saved');
    await lab.output(1, 'Continuing').waitFor();
    await lab.output(1, 'MemoryError').waitFor();
    // The earlier offer stays until the next poll, so only a status from after the cell's end shows the new one.
    await lab.page.locator('.jp-Notebook .jp-InputPrompt', { hasText: '*' }).first().waitFor({ state: 'detached' });
    await (await lab.page.waitForRequest(/reitos\/api\/kernels\/.*\/status/)).response();
    await offer.getByText('Continue and Run 1 Queued Cell').waitFor();
    await lab.execute('notebook:run-all-cells');
    await lab.dialog.getByText('Start Over').waitFor();
    await picture('failed as saved');
    await press(lab.dialog, 'Start Over');
    await lab.output(2, 'sizes [32, 32, 32, 32]').waitFor();
  });
});
