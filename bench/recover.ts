// The time in which a worker brings back the sites of a lost manager from their backups, against a start
// of the same sites. Each site has one small volume.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { eventually } from '#test/support/eventually.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { MeasuredCluster, neverScheduled } from './commands/machines.ts'
import { formatNumber, type Result } from './result.ts'
import { printProgress } from './run-benchmarks.ts'
import { deployScript, stackOf } from './stack-cost.ts'

const timeoutMs = 600_000
const visitPeriodMs = 250

/** The sites run on the manager, which the worker becomes in the recovery. */
const deployOf = (number: number): object => ({
  labels: { 'mesh.route': `s${number}.test:80` },
  placement: { constraints: ['node.role==manager'] },
})

export async function measureRecover({ sites }: { readonly sites: number }): Promise<Result[]> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'meshd-recover-'))
  await using scope = new AsyncDisposableStack()
  const release = join(folder.path, 'release')
  printProgress('building and starting the nodes')
  await buildRelease({ directory: release })
  const cluster = await MeasuredCluster.ofMeshd(release, join(folder.path, 'ours'), scope)

  // No task writes `kept`, so only a site that has its data can serve that file.
  printProgress(`deploying and backing up ${sites} sites`)
  writeFileSync(join(cluster.dir, 'compose.yaml'), stackOf(sites, deployOf))
  await cluster.run(`$client edge enable; ${deployScript}
    for data in $volumes/shop_*/_data; do echo kept >$data/kept; done
    $client backup target add store node:n2 ${neverScheduled} | sed -n 's/^Password: //p' >password
    $client backup run; $client backup verify`)
  await cluster.waitForBackups()

  printProgress('stack start')
  await cluster.run('$client stack stop -q shop')
  const startSeconds = await secondsUntilServed(cluster, sites, '$client stack start -q shop')

  printProgress('cluster recover')
  const survivor = await cluster.loseManager()
  const recover = '$client cluster recover node:n2 --password-file password'
  // The worker shows its plan once it has noticed the loss. Without `--yes`, it then does nothing.
  await eventually(
    async () =>
      assert.match(await survivor.run(`${recover} </dev/null 2>&1 || :`), /No manager answers/),
    timeoutMs,
    1000,
  )
  const recoverSeconds = await secondsUntilServed(survivor, sites, `${recover} --yes`)

  return [
    {
      name: `cluster recover of ${sites} sites, until all serve`,
      value: recoverSeconds / startSeconds,
      unit: '× stack start',
      target: { atMost: 2 },
      spread: `${formatNumber(recoverSeconds)} against ${formatNumber(startSeconds)} s`,
    },
  ]
}

/** Returns the time from the start of a script until it has returned, and each site has served its data. */
async function secondsUntilServed(
  cluster: MeasuredCluster,
  sites: number,
  script: string,
): Promise<number> {
  const curl = `curl -sSk --fail --fail-early --noproxy '*' --connect-to ::${cluster.engines[0].address}:`
  const startedMs = performance.now()
  await cluster.run(script)

  // Each attempt begins at the first site that has not answered yet.
  let served = 0
  const visitTheRest = async (): Promise<void> => {
    const pages = await cluster.run(`${curl} 'https://s[${served + 1}-${sites}].test/kept' || :`)
    served += pages.match(/^kept$/gm)?.length ?? 0
    assert.equal(served, sites, `only ${served} sites serve their data`)
  }
  await eventually(visitTheRest, timeoutMs, visitPeriodMs)
  return (performance.now() - startedMs) / 1000
}
