import { join } from 'node:path'
import { describe } from 'node:test'
import { runProgram } from '../support/daemon.ts'
import { EngineFixture } from '../support/docker/engine-fixture.ts'
import { outputOf } from '../support/meshctl.ts'
import { inRunnerNetwork } from '../support/namespaces.ts'
import { enginesUnavailable, runSuite } from './engines/run-scenarios.ts'
import { networkSuite } from './networks/suite.ts'

const support = join(import.meta.dirname, '../support/docker')

/** n1 has an nft that refuses a socket, and n2 the nft, ip, iptables and conntrack of Debian 11. */
async function open(): Promise<EngineFixture> {
  const script = join(support, 'unpack-host-programs.sh')
  const command = inRunnerNetwork(script, 'bullseye')
  const debian11 = await outputOf(runProgram('env', command, { timeoutMs: 300_000 }), script)
  const programDirs = [join(support, 'strict-nft'), debian11.trim()]
  return EngineFixture.ofEngines(['current', 'system', 'current-containerd'], {}, programDirs)
}

describe('overlay networks on engines of mixed versions', { skip: enginesUnavailable() }, () => {
  runSuite(networkSuite, 'docker', open, 'ci')
})
