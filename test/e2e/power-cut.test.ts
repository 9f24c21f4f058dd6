import { test } from 'node:test'
import { interrupt } from '../support/interruptions/interrupt.ts'
import { DatabaseSite } from '../support/interruptions/site.ts'
import { enginesUnavailable } from './engines/run-scenarios.ts'

const skip = enginesUnavailable()

test('every backup survives a power cut of all nodes just after a prune', { skip }, async () => {
  await using site = await DatabaseSite.start(1)
  await interrupt(site, ['backup', 'done', 'all', 'a power cut'])
})
