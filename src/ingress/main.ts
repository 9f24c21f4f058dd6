import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { chooseEngine } from '../io/engine.ts'
import { NodeLoop } from '../io/node/node-loop.ts'
import { displayNames, type RouteTable } from '../routing/route-table.ts'
import { createLog } from '../runtime/logger.ts'
import { productVersion } from '../runtime/paths.ts'
import { waitForSignal } from '../runtime/shutdown.ts'
import { StreamedLog } from '../runtime/streamed-log.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { localAddresses } from './listener/bind-address.ts'
import { createBindProbe } from './listener/bind-probe.ts'
import { ControlServer } from './process/control-server.ts'
import { IngressMain } from './process/ingress-main.ts'
import type { PlaneOptions } from './process/worker-message.ts'
import { WorkerThreads } from './process/worker-threads.ts'
import { NetDatagrams } from './udp/net-datagrams.ts'
import { flowLimit } from './udp/task-flow.ts'
import * as z from 'zod'

/**
 * The ingress process, started by meshd. It loads, says so on standard output, and is a spare until
 * it is told on standard input to serve. Everything secret comes over the control socket, later.
 */
const { values } = parseArgs({
  options: {
    'data-dir': { type: 'string' },
    'listen-addr': { type: 'string' },
    'publish-addr': { type: 'string' },
    'data-path-port': { type: 'string' },
    workers: { type: 'string' },
    engine: { type: 'string' },
    'log-format': { type: 'string' },
    'log-level': { type: 'string' },
    'log-name': { type: 'string' },
  },
})

const port = z.coerce.number().int().min(1).max(65_535)
const settings = z
  .strictObject({
    'data-dir': z.string(),
    'listen-addr': z.union([z.ipv4(), z.ipv6()]),
    'publish-addr': z.union([z.ipv4(), z.ipv6()]),
    'data-path-port': port,
    workers: z.coerce.number().int().min(1).max(256).nullable().default(null),
    engine: z.enum(['auto', 'io_uring', 'node']).default('auto'),
    'log-format': z.enum(['json', 'pretty']).default('json'),
    'log-level': z.enum(['debug', 'info', 'warn', 'error']).default('info'),
    'log-name': z.string().default(''),
  })
  .parse(values)

const namesByTable = new WeakMap<RouteTable, ReadonlyMap<string, string>>()
const logOptions = {
  format: settings['log-format'],
  level: settings['log-level'],
  name: settings['log-name'],
  nameOf: (id: string): string | undefined => {
    const { table } = ingress
    if (table === null) return undefined
    return namesByTable
      .getOrInsertComputed(table, () => displayNames(table, settings['log-name']))
      .get(id)
  },
}
const log = createLog(logOptions).child('ingress')
const accessLog = new StreamedLog({ ...logOptions, area: 'access', message: 'request' })
// The terminal or pipe may go away with the daemon: a log that nobody reads is no reason to end.
process.stderr.on('error', () => {})
process.stdout.on('error', () => {})

// Threads share a port where the kernel spreads connections over its listeners.
const canShare = process.platform === 'linux' || process.platform === 'freebsd'
const workers = canShare ? (settings.workers ?? availableParallelism()) : 1
const { engine, reason, isFallback: isFallback } = chooseEngine(settings.engine)
const pidPath = join(settings['data-dir'], 'ingress.pid')
const planeOptions: PlaneOptions = {
  listenAddress: settings['listen-addr'],
  dataPathPort: settings['data-path-port'],
  isShared: workers > 1,
  flowsMost: flowLimit(workers),
}

const threads = new WorkerThreads(workers, engine, planeOptions)
let hasToldLoaded = false

const loop = new NodeLoop(systemClock)
const ingress = new IngressMain(
  {
    ...planeOptions,
    workers,
    settings: {
      listenAddr: settings['listen-addr'],
      publishAddr: settings['publish-addr'],
      dataPathPort: settings['data-path-port'],
      workers: settings.workers,
      engine: settings.engine,
    },
    version: productVersion,
    engine: `${engine} (${reason})`,
  },
  {
    tryPlace: createBindProbe({ loop, datagrams: new NetDatagrams(loop) }),
    localAddresses,
    clock: systemClock,
    log,
    accessLog: (lines) => accessLog.write(lines),
    pid: process.pid,
    spawn: (events) => threads.spawn(events),
    onLoaded: tellLoaded,
    onFinished: () => {
      removePid()
      void accessLog.flush(systemClock).then(() => process.exit(0))
    },
  },
)
const control = new ControlServer(log, {
  onMessage: (message) => ingress.receive(message),
  onAlone: () => ingress.alone(),
})
// Until then, a signal simply ends it.
if (!(await toldToServe())) process.exit(0)
await control.listen(join(settings['data-dir'], 'ingress.sock'))
ingress.serve(control)
writeFileSync(pidPath, `${process.pid}\n`, { mode: 0o600 })
if (isFallback) log.warn({ engine, reason }, 'the engine that was asked for cannot be had')
log.info({ workers, address: settings['publish-addr'], engine, reason }, 'ingress is up')

ingress.finish(await waitForSignal(['SIGTERM', 'SIGINT']))

/** False when whoever had started it is gone. */
function toldToServe(): Promise<boolean> {
  return new Promise((resolve) => {
    process.stdin.once('data', () => {
      resolve(true)
      process.stdin.destroy()
    })
    process.stdin.once('close', () => resolve(false))
    process.stdin.on('error', () => {})
  })
}

/** Of interest to whom it is the spare of; later nobody listens. */
function tellLoaded(): void {
  if (hasToldLoaded) return
  hasToldLoaded = true
  // The next one, the spare first of all, takes half the time and two thirds of the memory.
  flushCompileCache()
  process.stdout.write('loaded\n')
}

/** A successor may have written its own by now. */
function removePid(): void {
  try {
    if (readFileSync(pidPath, 'utf8').trim() === String(process.pid)) rmSync(pidPath)
  } catch (error) {
    log.debug({ error: String(error) }, 'no pid file to remove')
  }
}
