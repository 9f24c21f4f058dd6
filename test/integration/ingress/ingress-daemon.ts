// A minimal daemon that only supervises an ingress. The test that forks it kills it.

import { silentLog } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

/** The first IPC message from the test. */
interface DaemonSetup {
  readonly identity: NodeIdentity
  readonly table: RouteTable
  readonly options: {
    readonly dataDir: string
    readonly listenAddr: string
    readonly publishAddr: string
    readonly dataPathPort: number
  }
}

process.once('message', (setup: DaemonSetup) => void supervise(setup))

async function supervise(setup: DaemonSetup): Promise<void> {
  const supervisor = await IngressSupervisor.start({
    ...setup.options,
    workers: 1,
    engine: 'auto',
    logFormat: 'json',
    logLevel: 'info',
    logName: '',
    log: silentLog,
    clock: systemClock,
  })
  supervisor.setIdentity(setup.identity)
  supervisor.setRoutes(setup.table)
  process.send?.('started')
}
