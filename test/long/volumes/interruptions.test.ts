// Each long operation, interrupted at its phases by a power cut that drops unwritten data, or by 10 s of silence.
import { after, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { interrupt, type Interruption } from '#test/support/interruptions/interrupt.ts'
import { DatabaseSite } from '#test/support/interruptions/site.ts'

/** Returns the row only under `npm run test:long -- --soak interruptions`. */
const inSoak = (row: Interruption): Interruption[] =>
  process.env['MESH_INTERRUPTIONS'] === 'all' ? [row] : []

/**
 * The long tier has one power cut for each operation. The soak covers each phase and each role, and the
 * simulations run every combination.
 */
const interruptions: readonly Interruption[] = [
  ...inSoak(['backup', 'staging', 'home', 'a power cut']),
  ...inSoak(['backup', 'uploading', 'home', 'silence']),
  ...inSoak(['backup', 'uploading', 'store', 'a power cut']),
  ...inSoak(['backup', 'uploading', 'proxy', 'a power cut']),
  ['backup', 'pruning', 'store', 'a power cut'],
  ...inSoak(['backup', 'pruning', 'leader', 'a power cut']),
  ...inSoak(['backup', 'done', 'all', 'a power cut']),
  ['trial restore', 'reading', 'home', 'a power cut'],
  ...inSoak(['restore', 'copying', 'store', 'silence']),
  ...inSoak(['restore', 'copying', 'proxy', 'a power cut']),
  ...inSoak(['restore', 'copying', 'home', 'a power cut']),
  ...inSoak(['restore', 'stopping', 'leader', 'silence']),
  ['restore', 'installing', 'home', 'a power cut'],
  ...inSoak(['restore', 'done', 'home', 'a power cut']),
  ['restore point', 'copying', 'home', 'a power cut'],
  ...inSoak(['restore point', 'done', 'home', 'a power cut']),
  ['rollback', 'installing', 'home', 'a power cut'],
  ...inSoak(['rollback', 'done', 'home', 'a power cut']),
  ...inSoak(['push', 'replicating', 'receiver', 'silence']),
  ...inSoak(['push', 'replicating', 'leader', 'a power cut']),
  ...inSoak(['push', 'pulling', 'worker', 'silence']),
  ['push', 'done', 'all', 'a power cut'],
  ...inSoak(['move', 'copying', 'source', 'silence']),
  ...inSoak(['move', 'copying', 'destination', 'a power cut']),
  ...inSoak(['move', 'copying', 'leader', 'a power cut']),
  ...inSoak(['move', 'stopping', 'source', 'a power cut']),
  ...inSoak(['move', 'stopping', 'destination', 'silence']),
  ['move', 'installing', 'destination', 'a power cut'],
  ...inSoak(['move', 'done', 'all', 'a power cut']),
  ...inSoak(['recovery', 'reading', 'store', 'silence']),
  ...inSoak(['recovery', 'restored', 'leader', 'a power cut']),
  ['recovery', 'copying', 'destination', 'a power cut'],
]

describe('long operations', { skip: enginesUnavailable() }, () => {
  let site: DatabaseSite | undefined
  after(() => site?.[Symbol.asyncDispose]())

  for (const interruption of interruptions) {
    const [operation, phase, role, fault] = interruption
    test(`${operation}, ${phase}: survives ${fault} (${role})`, async (t) => {
      try {
        site ??= await DatabaseSite.start(3)
        await interrupt(site, interruption)
      } catch (error) {
        t.diagnostic(`${String(error)}\n${site?.describeLogs()}`)
        // What a failure leaves behind, such as a damaged repository, would fail the later rows too.
        await using _ = site
        site = undefined
        throw error
      }
    })
  }
})
