// Each long operation, interrupted at its phases by a power cut that drops unwritten data, or by 10 s of silence.
import { after, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { interrupt, type Interruption } from '#test/support/interruptions/interrupt.ts'
import { DatabaseSite } from '#test/support/interruptions/site.ts'

/** These cover each operation, each phase and each role. The simulations run every combination. */
const interruptions: readonly Interruption[] = [
  ['backup', 'staging', 'home', 'a power cut'],
  ['backup', 'uploading', 'home', 'silence'],
  ['backup', 'uploading', 'store', 'a power cut'],
  ['backup', 'uploading', 'proxy', 'a power cut'],
  ['backup', 'pruning', 'store', 'a power cut'],
  ['backup', 'pruning', 'leader', 'a power cut'],
  ['backup', 'done', 'all', 'a power cut'],
  ['trial restore', 'reading', 'home', 'a power cut'],
  ['restore', 'copying', 'store', 'silence'],
  ['restore', 'copying', 'proxy', 'a power cut'],
  ['restore', 'copying', 'home', 'a power cut'],
  ['restore', 'stopping', 'leader', 'silence'],
  ['restore', 'installing', 'home', 'a power cut'],
  ['restore', 'done', 'home', 'a power cut'],
  ['push', 'replicating', 'receiver', 'silence'],
  ['push', 'replicating', 'leader', 'a power cut'],
  ['push', 'pulling', 'worker', 'silence'],
  ['push', 'done', 'all', 'a power cut'],
  ['move', 'copying', 'source', 'silence'],
  ['move', 'copying', 'destination', 'a power cut'],
  ['move', 'copying', 'leader', 'a power cut'],
  ['move', 'stopping', 'source', 'a power cut'],
  ['move', 'stopping', 'destination', 'silence'],
  ['move', 'installing', 'destination', 'a power cut'],
  ['move', 'done', 'all', 'a power cut'],
  ['recovery', 'reading', 'store', 'silence'],
  ['recovery', 'restored', 'leader', 'a power cut'],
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
