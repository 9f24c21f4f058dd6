import { silentLog } from '#mesh/base/log.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

/** Default supervisor options for tests. Each test adds `dataDir` and `dataPathPort`. */
export const supervisorOptions = {
  listenAddr: '127.0.0.1',
  publishAddr: '127.0.0.1',
  workers: 1,
  // A test that asks for several workers gets them without load.
  minWorkers: 256,
  engine: 'auto',
  logFormat: 'json',
  logLevel: 'error',
  logName: '',
  signingKey: Uint8Array.of(1),
  log: silentLog,
  clock: systemClock,
} as const
