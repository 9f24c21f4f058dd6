// The text that `meshd up` prints on standard output once the node is running.

import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import { unlockKeyOf } from '#model/cluster/cluster.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'

/** The node as the banner describes it. */
export interface BannerNode {
  /** How this start entered the cluster. */
  readonly mode: 'bootstrapped' | 'joined' | 'resumed'
  readonly name: string
  readonly nodeId: string
  readonly role: string
  readonly clusterId: string
  readonly runtime: string
  /** The `host:port` through which other nodes join and call the API. */
  readonly controlAddress: string
  readonly socketPath: string
}

const verbs = { bootstrapped: 'created', joined: 'joined', resumed: 'rejoined' } as const

/**
 * Prints the node's summary and, for a new cluster, how to add machines to it.
 *
 * Join tokens and the unlock key are printed only on a terminal, because a file or the journal
 * would keep them.
 */
export function printBanner(node: BannerNode, store: ClusterStore): void {
  print(
    `meshd ${productVersion}: ${node.name} ${verbs[node.mode]} cluster ${node.clusterId} as a ${node.role}`,
    `  Node ID:  ${node.nodeId}`,
    `  Address:  ${node.controlAddress}`,
    `  Runtime:  ${node.runtime}`,
    `  API:      unix://${node.socketPath}`,
    `  Try:      meshctl -H unix://${node.socketPath} ${node.role === 'manager' ? 'node ls' : 'info'}`,
  )
  if (node.role === 'manager') print(`            meshctl -H unix://${node.socketPath} dashboard`)
  if (node.mode !== 'bootstrapped') return
  if (!process.stdout.isTTY) {
    print(
      'To get the command that adds a machine, run: meshctl swarm join-token worker (or manager)',
      'If autolock is enabled, save the unlock key: meshctl swarm unlock-key',
    )
  } else if (!printSecrets(store, node.controlAddress)) {
    // The secrets reach the catalog once this node has become the leader, which takes a moment.
    const unsubscribe = store.onChange(() => {
      if (printSecrets(store, node.controlAddress)) unsubscribe()
    })
  }
}

/** Prints the join commands and the unlock key. Returns false if the catalog lacks them so far. */
function printSecrets({ view }: ClusterStore, controlAddress: string): boolean {
  const ca = meshPolicy.clusterCa(view.catalog)
  if (ca === null) return false
  const digest = caDigest(ca.caCertificatePem)
  const joinCommand = (secret: string): string =>
    `    meshd up --join ${formatJoinToken({ caDigest: digest, secret })}@${controlAddress}`
  print('', 'To add a worker, run this on another machine:', joinCommand(ca.joinSecrets.worker))
  print('', 'To add a manager:', joinCommand(ca.joinSecrets.manager))
  const unlockKey = unlockKeyOf(view.catalog)?.key ?? null
  if (unlockKey !== null) {
    print(
      '',
      'Autolock is enabled. After a restart, a manager waits for `meshctl swarm unlock` and this key.',
      'Store the key in a safe place; a manager cannot start without it:',
      `    ${unlockKey}`,
    )
  }
  return true
}

const print = (...lines: string[]): void => void process.stdout.write(`${lines.join('\n')}\n`)
