// A real etcd cluster and grpcio clients on an isolated network of busy nodes. No call may fail while
// etcd exists, so the test needs no open network for comparison.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { chmodSync, readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { mountHostPrograms } from '#test/e2e/networks/host-programs.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { skip, startCluster, taskOn } from './mixed-cluster.ts'

const members = ['etcd-n1', 'etcd-n2', 'etcd-n3'].map((name) => `${name}=http://${name}:2380`)

/** Port 2379 passes the ingress. The peers' port and 2381 stay with the kernel. */
const startMember = `#!/bin/sh
exec etcd --name $HOSTNAME --data-dir /data/etcd --initial-cluster ${members.join()} \\
  --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://$HOSTNAME:2380 \\
  --listen-client-urls http://0.0.0.0:2379,http://0.0.0.0:2381 --advertise-client-urls http://$HOSTNAME:2379
`
const client = ['/usr/bin/python3', '/files/client.py']

const inTime = <T>(check: () => T | Promise<T>): Promise<T> => eventually(check, 90_000, 500)

test('etcd and grpcio on an isolated network', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines, dir } = await startCluster(scope, 'etcd')
  const [n1, n2] = engines
  const programs = await mountHostPrograms(
    { dir },
    {
      'client.py': readFileSync(join(import.meta.dirname, 'etcd-client.py'), 'utf8'),
      member: startMember,
      calls: '',
    },
  )
  const callsPath = join(programs.dir, 'calls')
  chmodSync(callsPath, 0o666)

  const ctl = (line: string, ...rest: string[]) => ok(manager, ...line.split(' '), ...rest)
  const create = (nameAndFlags: string, ...command: string[]) =>
    ctl(
      `service create -d --no-resolve-image --init --network proxy --update-monitor 1s --name ${nameAndFlags}`,
      ...programs.flags,
      'busybox',
      ...command,
    )
  const inStack = '-l com.docker.stack.namespace=kv'
  const createEtcd = () =>
    create(
      `etcd ${inStack} --mode global --hostname etcd-{{.Node.Hostname}} --mount src=etcd,dst=/data -l mesh.http=2379`,
      '/files/member',
    )
  const findVip = async () => /10\.81\.0\.\d+/.exec(await ctl('service inspect etcd'))?.[0]
  const awaitMembers = () =>
    inTime(async () => {
      for (const engine of engines) {
        const { id } = await taskOn(engine, 'etcd')
        assert.match(
          await engine.docker('exec', id, 'curl', '-sm5', '127.0.0.1:2379/health'),
          /true/,
        )
      }
    })
  const awaitWatcher = (pattern: RegExp) =>
    inTime(async () => assert.match(await ctl('service logs --raw watcher'), pattern))

  const readCalls = () => readFileSync(callsPath, 'utf8').split('\n').slice(0, -1)
  const countCalls = (kind: string) => readCalls().filter((it) => it.split(' ')[1] === kind).length
  const awaitTasks = (started: number, ended: number) =>
    inTime(() => assert.deepEqual([countCalls('first'), countCalls('last')], [started, ended]))
  let checkedCalls = 0
  /** Returns the calls that have failed since its last use. */
  const takeFailures = (): string[] => {
    const calls = readCalls().slice(checkedCalls)
    checkedCalls += calls.length
    return calls.filter((it) => !it.endsWith(' ok'))
  }
  /** Waits until each of the three callers has had a further answer. */
  const awaitReads = async (): Promise<void> => {
    const from = readCalls().length
    await inTime(() => {
      const answered = readCalls()
        .slice(from)
        .filter((it) => it.endsWith(' read ok'))
      assert.equal(new Set(answered).size, 3)
    })
  }
  const failsNoCall = (name: string, action: () => Promise<unknown>) =>
    t.test(`${name} fails no call`, async () => {
      await action()
      await awaitReads()
      assert.deepEqual(takeFailures(), [])
    })

  await ctl('network create --subnet 10.81.0.0/24 proxy')
  await ctl('network isolate proxy')
  await create('foe --constraint node.hostname==n2', 'sleep', '9999')
  await createEtcd()
  await awaitMembers()
  const vip = await findVip()

  let attempts = ''
  const addresses = Array.from({ length: 30 }, (_, at) => `10.81.0.${at + 2}`)
  const targets = [`${vip}:2379`, ...[vip, ...addresses].map((it) => `${it}:2381`)]
  const { prefix } = await taskOn(n2, 'foe')
  const intruder = [process.execPath, join(import.meta.dirname, 'intruder.ts'), ...targets]
  const { stdout } = scope.use(spawn('env', [...prefix, ...intruder]))
  stdout.on('data', (part: Buffer) => (attempts += part.toString()))
  for (let core = 0; core < availableParallelism(); core++) {
    scope.use(spawn('timeout', ['--foreground', '1200', 'sha256sum', '/dev/zero']))
  }

  await failsNoCall('the start of the callers', async () => {
    await create(
      `app ${inStack} --replicas 3 --stop-grace-period 1m -e TASK={{.Task.ID}} -e LOCAL_MEMBER=etcd-{{.Node.Hostname}} --mount type=bind,src=${programs.dir},dst=/results`,
      ...client,
      'call',
    )
    await awaitTasks(3, 0)
  })

  await failsNoCall('an update of etcd', async () => {
    await ctl('service update -d --force etcd')
    await eventually(
      async () => {
        assert.match(
          await ctl('service inspect --format {{.UpdateStatus.State}} etcd'),
          /^completed/,
        )
      },
      240_000,
      2000,
    )
    await awaitMembers()
  })

  await failsNoCall('scaling the callers', async () => {
    await ctl('service scale -d app=6')
    await awaitTasks(6, 0)
    await ctl('service scale -d app=3')
    await awaitTasks(6, 3)
  })

  await failsNoCall('a handover of the ingress', async () => {
    await taskOn(n1, 'app')
    await manager.killDaemon()
    manager.start(undefined, ['--ingress-workers', '2'])
    await waitUntilUp(manager)
    await inTime(() => assert.match(manager.log(), /new ingress has taken over/))
  })

  await failsNoCall('a drain', async () => {
    await ctl('node update -d --availability drain n3')
    await awaitTasks(7, 4)
    await inTime(async () => assert.equal(await engines[2].docker('ps', '-qf', 'name=etcd'), ''))
    await ctl('node update -d --availability active n3')
    await awaitMembers()
  })

  await t.test(
    'the callers of a removed etcd get an error, and then reach its successor',
    async () => {
      await ctl('service rm etcd')
      await inTime(async () => {
        for (const engine of engines) {
          assert.equal(await engine.docker('ps', '-qf', 'name=etcd'), '')
        }
      })
      await createEtcd()
      await awaitMembers()
      await awaitReads()

      const failures = takeFailures()
      assert.notEqual(failures.length, 0)
      for (const failure of failures) assert.match(failure, / read UNAVAILABLE /)
      assert.equal(await findVip(), vip)
    },
  )

  await t.test('the tasks of a removed caller make their last calls', async () => {
    await ctl('service rm app')
    await awaitTasks(7, 7)
    assert.deepEqual(takeFailures(), [])
  })

  await t.test('the neighbour has tried every member, and never got through', async () => {
    assert.deepEqual(attempts.match(/connected .*/g), null)
    const tasks = await Promise.all(engines.map((it) => taskOn(it, 'etcd')))
    for (const target of [`${vip}:2379`, ...tasks.map(({ address }) => `${address}:2381`)]) {
      assert.ok(attempts.includes(`ECONNREFUSED ${target}\n`), `${target} was refused`)
    }
  })

  await t.test('1,000 watches see a write, and are UNAVAILABLE when etcd is killed', async () => {
    await create(`watcher ${inStack} --restart-condition none`, ...client, 'watch')
    await awaitWatcher(/watching/)

    await Promise.all(engines.map(async (it) => it.docker('kill', (await taskOn(it, 'etcd')).id)))
    await awaitWatcher(/'UNAVAILABLE': 1000/)
  })
})
