// What frequent backups to a standby cost a shop: their CPU time, and the pause of its writes.
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { sleep } from '#test/support/daemon.ts'
import { packImage } from '#test/support/docker/program-image.ts'
import { eventually } from '#test/support/eventually.ts'
import { postgresDataDir, postgresImage } from '#test/support/volumes/postgres-image.ts'
import { buildRelease } from '#tools/packaging/release.ts'
import { MeasuredCluster } from './commands/machines.ts'
import { formatSpread, quantile, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'
import { deployScript } from './stack-cost.ts'

interface StandbyOptions {
  readonly rounds: number
  /** The size of the database. */
  readonly megabytes: number
  /** How long the shop takes orders before each run. */
  readonly seconds: number
}

const uploadCount = 10_000
const standbyPeriodSeconds = 300
/** The time after a command in which the machines' work still counts for it. */
const settleSeconds = 3

const median = (samples: readonly number[]): number => quantile(samples, 0.5)

const databaseScript = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then chown postgres "$PGDATA" && chmod 700 "$PGDATA" && exec su -p postgres -c "exec $0"; fi
[ -f "$PGDATA/PG_VERSION" ] || initdb --no-sync --no-locale -U postgres
exec postgres -k /tmp -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=128MB
`

/** A row of about 1 KB, which PostgreSQL does not compress. */
const orderText = 'repeat(md5(random()::text) || md5(random()::text), 15)'

export async function* measureStandby(options: StandbyOptions): AsyncIterable<Result> {
  const { rounds, megabytes, seconds } = options
  await using scope = new AsyncDisposableStack()
  const { path: dir } = scope.use(mkdtempDisposableSync(join(tmpdir(), 'meshd-standby-')))
  printProgress('building and starting the nodes')
  await buildRelease({ directory: join(dir, 'release') })
  const cluster = await MeasuredCluster.ofMeshd(join(dir, 'release'), join(dir, 'ours'), scope)
  const [, worker = cluster.engines[0]] = cluster.engines
  const { archive, flags } = await packImage(dir, postgresImage(databaseScript, {}))
  await worker.docker('import', ...flags, archive, 'postgres')

  const placed = { deploy: { placement: { constraints: ['node.hostname==n2'] } } }
  const upload = 'while sleep 1; do head -c 20000 /dev/urandom >/uploads/$$(date +%s); done'
  const stack = stringify({
    services: {
      db: { ...placed, image: 'postgres', volumes: [`rows:${postgresDataDir}`] },
      web: {
        ...placed,
        image: 'busybox',
        command: ['sh', '-c', upload],
        volumes: ['uploads:/uploads'],
      },
    },
    volumes: { rows: {}, uploads: {} },
  })
  writeFileSync(join(cluster.dir, 'compose.yaml'), stack)
  await cluster.run(deployScript)

  printProgress('filling the shop')
  const container = (await worker.docker('ps', '-q', '--filter=name=shop_db')).trim()
  const psql = 'psql -qAt -h /tmp -U postgres'
  const query = (sql: string) => worker.docker('exec', container, ...psql.split(' '), '-c', sql)
  await eventually(() =>
    query('create table orders (id serial primary key, at timestamptz, body text)'),
  )
  for (let done = 0; done < megabytes; done += 100) {
    const count = Math.min(100, megabytes - done) * 950
    await query(`insert into orders (body) select ${orderText} from generate_series(1, ${count})`)
  }
  await query('vacuum freeze')
  await cluster.run(`cd ${worker.volumeDir('shop_uploads')}/_data
    head -c ${uploadCount * 20_000} /dev/urandom | split -a 4 -b 20000 - upload-`)
  const order = `insert into orders (at, body) values (clock_timestamp(), ${orderText}) \\watch 0.05`
  await worker.docker('exec', '--detach', container, 'sh', '-c', `echo "$0" | ${psql}`, order)

  // An hourly schedule keeps the copy, as one of five minutes does. It is next due in almost an hour.
  const schedule = `${(new Date().getUTCMinutes() + 58) % 60} * * * *`
  printProgress('taking the first backups')
  await cluster.run(`$client backup target add store node:n1 --schedule '${schedule}'
    $client backup run shop; $client backup verify`)

  const costs: number[] = []
  const pauses: number[] = []
  for (let round = 1; round <= rounds; round++) {
    printRound(round, rounds)
    await sleep(seconds * 1000)
    // PostgreSQL writes its tables every five minutes.
    await query('checkpoint')
    await cluster.waitForBackups()
    const since = new Date().toISOString()
    const cost = await cluster.measure(`$client backup run shop; sleep ${settleSeconds}`)
    costs.push((cost.clientMs + cost.machinesMs) / 1000)
    const gaps = `select at - lag(at) over (order by id) as gap from orders where at > '${since}'`
    pauses.push(Number(await query(`select extract(epoch from max(gap)) from (${gaps}) as gaps`)))
  }

  yield {
    name: `a backup of ${megabytes} MB of PostgreSQL and ${uploadCount} uploads every five minutes`,
    value: (100 * median(costs)) / standbyPeriodSeconds,
    unit: '% of a core',
    target: { atMost: 3 },
    spread: `seconds: ${formatSpread(costs)}`,
  }
  yield {
    name: 'the longest time without a write in such a backup',
    value: median(pauses),
    unit: 's',
    target: { atMost: 1 },
    spread: formatSpread(pauses),
  }
}
