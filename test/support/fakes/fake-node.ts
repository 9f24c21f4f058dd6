// What a daemon tells its cluster about itself: its join request and its membership.
import type { NodeId } from '#mesh/base/ids.ts'
import type { JoiningNode } from '#mesh/catalog/policy.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { newKeyTypes } from '#mesh/identity/key-types.ts'
import { raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import type { NodeView } from '#model/node.ts'
import { productVersion } from '#platform/runtime/paths.ts'

/** The properties of a node's machine that tests vary. */
export interface MachineOptions {
  readonly role?: 'manager' | 'worker'
  readonly runtime?: 'docker' | 'process'
  readonly memoryBytes?: number
  readonly nanoCpus?: number
}

/** Returns a node of this release with the default ports, for `meshPolicy` to admit. */
export function joiningNode(
  node: NodeId,
  name: string,
  host: string,
  {
    role = 'worker',
    runtime = 'docker',
    nanoCpus = 4e9,
    memoryBytes = 8 * 2 ** 30,
  }: MachineOptions = {},
): JoiningNode {
  return {
    node,
    role,
    name,
    peerId: `peer-${name}`,
    keyDigest: '00',
    keyType: newKeyTypes.node,
    raftId: raftIdOf(node),
    gossipAddress: `${host}:7946`,
    controlAddress: `${host}:2377`,
    dataPathAddress: `${host}:4789`,
    availability: 'active',
    description: {
      Hostname: name,
      Platform: { Architecture: 'x86_64', OS: 'linux' },
      Resources: { NanoCPUs: nanoCpus, MemoryBytes: memoryBytes },
      Engine: { EngineVersion: runtime === 'docker' ? '28.2.2' : productVersion, Labels: {} },
      Runtime: runtime,
      MeshVersion: productVersion,
    },
  }
}

/** Returns a node as the membership protocol lists it. */
export function memberOf({ id, hostname, mesh }: NodeView, state: MemberState): Member {
  const meta = {
    name: hostname,
    gossipAddress: mesh.GossipAddress,
    controlAddress: mesh.ControlAddress,
    dataPathAddress: mesh.DataPathAddress,
  }
  return { id, state, incarnation: 1, sinceMs: 0, meta }
}
