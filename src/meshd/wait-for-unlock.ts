import type { Log } from '../../mesh/base/log.ts'
import { parseUnlockKey } from '../../mesh/identity/unlock-key.ts'
import type { AutolockDisk } from '../../mesh/storage/autolock-disk.ts'
import { lockedApi, lockedUpgrade } from '../api/cluster/locked-api.ts'
import { LocalEngine } from '../api/engine/local-engine.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { listenOnSocket, serverFor } from '../api/server/api-listener.ts'
import type { Config } from './config.ts'
import { productVersion as version } from '../runtime/paths.ts'

export interface LockedStart {
  readonly config: Config
  readonly name: string
  readonly runtime: 'docker' | 'process'
  readonly vault: AutolockDisk
  readonly log: Log
  /** Somebody wants the daemon to end. */
  readonly stopped: Promise<unknown>
}

/** Until an operator has given the key; false when the daemon is to end before. */
export async function waitForUnlock({ vault, stopped, ...start }: LockedStart): Promise<boolean> {
  const { config, name, runtime, log } = start
  const unlocked = Promise.withResolvers<void>()
  const unlock = (text: string): boolean => {
    const key = parseUnlockKey(text)
    const isKey = key !== null && vault.unlock(key)
    if (!isKey) log.warn({}, 'somebody tried to unlock this node with a key that is not its own')
    return isKey
  }
  const engine = runtime === 'docker' ? new LocalEngine(config.dockerSocket, systemClock) : null
  const answer = lockedApi({ name, version, runtime, engine, unlock })
  const server = serverFor((req, res) => {
    // The answer is out before its connection goes.
    res.once('close', () => vault.isLocked || unlocked.resolve())
    answer(req, res)
  })
  server.on('upgrade', lockedUpgrade(engine))
  await using _ = await listenOnSocket(server, config.socketPath)
  const call = `meshctl -H unix://${config.socketPath} swarm unlock`
  log.warn({ run: call }, 'the keys of this manager are locked: it waits for the unlock key')
  await Promise.race([unlocked.promise, stopped])
  engine?.close()
  if (vault.isLocked) return false
  log.info({}, 'unlocked')
  return true
}
