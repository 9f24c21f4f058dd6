// Disposes of `HostNetworks` while it waits for the engine, and prints what the check then leaves
// behind. The lock belongs to the network namespace, so this runs in one of its own.
import { silentLog } from '#mesh/base/log.ts'
import type { NetworkStatus } from '#model/observed.ts'
import type { EngineNetwork, EngineNetworks } from '#node/containers/engine-networks.ts'
import { HostNetworks } from '#node/network/host-networks.ts'
import { lockOverlays } from '#node/network/host-support.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testNodes } from '#test/support/overlay/frames.ts'

const reported = Promise.withResolvers<NetworkStatus>()
const engine: Pick<EngineNetworks, 'list' | 'watch'> = {
  list(): Promise<readonly EngineNetwork[]> {
    host[Symbol.dispose]()
    return Promise.resolve([])
  },
  watch: () => () => {},
}
const host = new HostNetworks({
  isOwnPid: () => Promise.resolve(true),
  self: testNodes.self,
  engine: engine as EngineNetworks,
  config: { gossipPort: 7946, dataPathPort: 4789 },
  run: () => Promise.resolve({ output: '', error: null }),
  clock: new FakeClock(),
  log: silentLog,
  onStatus: reported.resolve,
  onApplied: () => {},
})
host.start()
const { networkError = 'no fault' } = await reported.promise
process.stdout.write(`${networkError}; the lock is ${(await lockOverlays()) ? 'free' : 'held'}\n`)
