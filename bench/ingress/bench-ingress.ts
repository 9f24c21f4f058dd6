import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { silentLog } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { EdgeCredentials } from '#model/edge/credentials.ts'
import { AccessLogFile, accessLogPath } from '#node/ingress-control/access-log-file.ts'
import { IngressLink } from '#node/ingress-control/ingress-link.ts'
import { spawnIngress, type IngressSettings } from '#node/ingress-control/ingress-process.ts'
import { chooseIngressUser } from '#node/ingress-control/ingress-user.ts'
import type { Engine } from '#platform/io/engine.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { bundledPath, entrySources, productVersion } from '#platform/runtime/paths.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { waitFor } from '#test/support/eventually.ts'
import type { Sandbox } from './sandbox.ts'

export const dataPathPort = 4789

/** An ingress process that the benchmark controls in place of a daemon. */
export interface BenchIngress {
  readonly pid: number
  /** This process writes it, as a daemon does. */
  readonly accessLog: AccessLogFile
  setEdgeCredentials(credentials: EdgeCredentials): void
  /** Resolves when all workers have applied the table. */
  applyRoutes(table: RouteTable): Promise<void>
}

/** Starts the ingress of a release, which is the code that users run. */
export async function startIngress(
  sandbox: Sandbox,
  identity: NodeIdentity,
  {
    host,
    engine,
    threads,
  }: { readonly host: string; readonly engine: Engine; readonly threads?: number },
): Promise<BenchIngress> {
  const dataDir = sandbox.makeFolder(host)
  const release = join(sandbox.folder, 'release')
  if (!existsSync(release)) await buildRelease({ directory: release, node: null })
  const settings: IngressSettings = {
    dataDir,
    listenAddr: host,
    publishAddr: host,
    dataPathPort,
    workers: threads ?? null,
    // Like the other proxies, so that no thread starts during a measurement.
    minWorkers: 256,
    engine,
    user: await chooseIngressUser({ ingressUser: null, dataDir }),
    logFormat: 'json',
    logLevel: 'warn',
    logName: '',
  }
  const ingress = spawnIngress(settings, {
    ingressMain: join(release, bundledPath(entrySources.ingressMain)),
    ingressLauncher: join(release, bundledPath(entrySources.ingressLauncher)),
  })
  sandbox.onCleanup(() => ingress.kill())
  ingress.serve()
  const accessLog = new AccessLogFile(accessLogPath(dataDir, {}), {
    clock: systemClock,
    log: silentLog,
  })
  const link = await connectTo(dataDir, accessLog)
  sandbox.onCleanup(() => link.close())
  let awaited = { version: 0, resolve: (): void => {}, reject: (_error: Error): void => {} }
  link.setHandler({
    onMessage: (message) => {
      if (message.kind === 'applied' && message.version >= awaited.version) awaited.resolve()
    },
    onClosed: () => awaited.reject(new Error(`the ingress at ${host} exited or hangs`)),
  })
  link.send({ kind: 'identity', identity })
  return {
    pid: link.pid,
    accessLog,
    setEdgeCredentials: (credentials) =>
      link.sendEdgeCredentials({ kind: 'edge-credentials', version: 1, credentials }),
    applyRoutes: (table) =>
      new Promise((resolve, reject) => {
        awaited = { version: table.version, resolve, reject }
        link.sendRoutes(table)
      }),
  }
}

async function connectTo(dataDir: string, accessLog: AccessLogFile): Promise<IngressLink> {
  const options = { dataDir, version: productVersion, clock: systemClock, log: silentLog }
  let link: IngressLink | null = null
  await waitFor(
    'the ingress accepts the control connection',
    async () => {
      link = await IngressLink.connect({
        ...options,
        writeAccess: (lines, dropped) => accessLog.write(lines, dropped),
      })
      return link !== null
    },
    20_000,
  )
  const found = link as IngressLink | null
  if (found === null) throw new Error('no ingress')
  return found
}
