import { test } from 'node:test';

import { repairAndContinue } from '../repairs.mjs';

test('repairs with default timers', context => repairAndContinue(context));
