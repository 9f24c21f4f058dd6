import { join } from 'node:path'
import { describe } from 'node:test'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { inRunnerNetwork } from '#test/support/hosts/debian-hosts.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { enginesUnavailable, runSuite } from '#test/e2e/engines/run-scenarios.ts'
import { networkSuite } from '#test/e2e/networks/suite.ts'

/** The daemons have the nft, ip, iptables and conntrack of Debian 13. */
async function open(): Promise<EngineFixture> {
  const script = join(productRoot, 'test/support/docker/unpack-host-programs.sh')
  const unpack = runProgram('env', inRunnerNetwork(script, 'trixie'), { timeoutMs: 300_000 })
  const debian13 = (await outputOf(unpack, script)).trim()
  const programDirs = [debian13, debian13, debian13]
  return EngineFixture.ofEngines(['system', 'current-containerd', 'current'], {}, programDirs)
}

describe(
  'all scenarios for overlay networks on engines of mixed versions',
  { skip: enginesUnavailable() },
  () => {
    runSuite(networkSuite, 'docker', open, 'long')
  },
)
