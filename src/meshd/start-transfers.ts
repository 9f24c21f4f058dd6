import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { copyFault } from '#node/copy/programs.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import type { TransferContext } from '#node/transfer/transfer-context.ts'
import { dockerTransferEngine } from '#node/transfer/transfer-engine.ts'
import { TransferReceiver } from '#node/transfer/transfer-receiver.ts'
import { TransferSender } from '#node/transfer/transfer-sender.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { Config } from './config/config.ts'
import type { RunningAgent } from './start-agent.ts'

interface StartTransfersOptions {
  readonly config: Config
  readonly node: MeshNode
  readonly store: ClusterStore
  readonly streams: NodeStreams
  readonly agent: Pick<RunningAgent, 'refreshVolume'>
  readonly log: Log
}

/** Lets a node with a Docker engine send and receive volumes. */
export function startTransfers(options: StartTransfersOptions): AsyncDisposable {
  const { config, node, store, streams } = options
  const log = options.log.child('transfer')
  const context: TransferContext = {
    self: node.self,
    view: () => store.view,
    watchView: (listener) => store.onChange(listener),
    streams,
    engine: dockerTransferEngine(config.dockerSocket, { clock, log }),
    onChanged: options.agent.refreshVolume,
    clock,
    log,
  }
  const scope = new AsyncDisposableStack()
  scope.use(new TransferSender(context))
  scope.use(
    new TransferReceiver({
      ...context,
      publish: (key, value) => node.publish(key, value),
      fillFromBackup: () => Promise.reject(copyFault('this node cannot restore backups')),
    }),
  )
  return scope
}
