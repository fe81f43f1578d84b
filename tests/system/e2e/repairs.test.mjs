import { test } from 'node:test';

import { repairAndContinue } from './repairs.mjs';

test('repairs: a typo, a diverging loss and a restart', context => repairAndContinue(context, '--autosave-interval', '1'));
