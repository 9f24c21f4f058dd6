import { arch, availableParallelism, totalmem } from 'node:os'
import { formatHostPort } from '#mesh/base/host-port.ts'
import type { NodeRegistration } from '#mesh/node/mesh-node-options.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import type { Config } from './config.ts'

/** The settings and start-up choices that describe this node. */
export interface RegistrationInputs {
  readonly config: Config
  readonly name: string
  readonly advertiseAddr: string
  readonly runtime: 'docker' | 'process'
}

/** Node's architecture names mapped to those of `uname -m`, which Docker reports. */
const architectures: Readonly<Record<string, string>> = { x64: 'x86_64', arm64: 'aarch64' }

/**
 * Builds the addresses and the description that this node registers with its cluster. The agent
 * later replaces the description with what the container engine reports.
 */
export function buildRegistration(inputs: RegistrationInputs): NodeRegistration {
  const { config, name, advertiseAddr, runtime } = inputs
  const addressOf = (port: number): string => formatHostPort({ host: advertiseAddr, port })
  return {
    name,
    gossipAddress: addressOf(config.gossipPort),
    controlAddress: addressOf(config.advertisePort ?? config.controlPort),
    dataPathAddress: formatHostPort({
      host: config.dataPathAddr ?? advertiseAddr,
      port: config.dataPathPort,
    }),
    availability: config.availability,
    description: {
      Hostname: name,
      Platform: { Architecture: architectures[arch()] ?? arch(), OS: process.platform },
      Resources: { NanoCPUs: availableParallelism() * 1e9, MemoryBytes: totalmem() },
      Engine: { EngineVersion: productVersion, Labels: config.labels },
      Runtime: runtime,
      MeshVersion: productVersion,
    },
  }
}
