import type { Log } from '../../mesh/base/log.ts'
import { parseUnlockKey } from '../../mesh/identity/keys.ts'
import type { AutolockDisk } from '../../mesh/storage/autolock-disk.ts'
import { lockedApi, lockedUpgrade } from '../api/cluster/locked-api.ts'
import { LocalEngine } from '../api/engine/local-engine.ts'
import { createApiServer, listenOnSocket } from '../api/server/api-listener.ts'
import type { Config } from '../config/config.ts'
import { productVersion } from '../runtime/paths.ts'
import { systemClock } from '../runtime/system-clock.ts'

/** What the daemon knows before its keys are unlocked. */
export interface LockedApiOptions {
  readonly config: Config
  readonly name: string
  readonly runtime: 'docker' | 'process'
  readonly disk: AutolockDisk
  readonly log: Log
  /** Resolves when the daemon is asked to stop. */
  readonly stopped: Promise<unknown>
}

/**
 * Serves the API of a locked manager on the unix socket until an operator provides the unlock key.
 *
 * @returns False if the daemon was asked to stop first.
 */
export async function waitForUnlock(options: LockedApiOptions): Promise<boolean> {
  const { config, name, runtime, disk, log, stopped } = options
  const unlocked = Promise.withResolvers<void>()
  const unlock = (text: string): boolean => {
    const key = parseUnlockKey(text)
    const isValid = key !== null && disk.unlock(key)
    if (!isValid) log.warn({}, 'rejected an invalid unlock key')
    return isValid
  }
  const engine = runtime === 'docker' ? new LocalEngine(config.dockerSocket, systemClock) : null
  const handleRequest = lockedApi({ name, version: productVersion, runtime, engine, unlock })
  const server = createApiServer((req, res) => {
    // Continue only after the response is sent, because closing the listener ends the connection.
    res.once('close', () => disk.isLocked || unlocked.resolve())
    handleRequest(req, res)
  })
  server.on('upgrade', lockedUpgrade(engine))
  await using _ = await listenOnSocket(server, config.socketPath)
  const command = `meshctl -H unix://${config.socketPath} swarm unlock`
  log.warn({ run: command }, 'this manager is locked; waiting for the unlock key')
  await Promise.race([unlocked.promise, stopped])
  engine?.close()
  if (disk.isLocked) return false
  log.info({}, 'unlocked')
  return true
}
