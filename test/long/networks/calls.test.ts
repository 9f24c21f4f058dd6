// The record of calls, and the ends of idle and lost connections, on real engines.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defaultDrainMs } from '#model/labels/ingress-options.ts'
import { ok } from '#test/support/meshctl.ts'
import { sh } from '#test/support/user-namespace.ts'
import { skip, soon, startCluster, taskOn } from './mixed-cluster.ts'

test('calls between services', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines } = await startCluster(scope, 'calls')
  const [n1, n2, n3] = engines
  const ctl = (line: string, ...rest: string[]) => ok(manager, ...line.split(' '), ...rest)
  const create = (name: string, node: string, script: string, label = 'mesh.drain=5m') =>
    ctl(
      `service create -d --no-resolve-image --init --network proxy --name ${name} --label com.docker.stack.namespace=${name.split('_')[0]} --label ${label} --constraint node.hostname==${node} busybox sh -c`,
      script,
    )
  const vipOf = async (service: string) =>
    /10\.81\.0\.\d+/.exec(await ctl(`service inspect ${service}`))?.[0] ?? assert.fail()
  const calls = async () =>
    (await ctl('network calls --format', '{{.From}} {{.To}} {{.Port}} {{.State}}'))
      .trim()
      .split('\n')

  await ctl('network create --subnet 10.81.0.0/24 proxy')
  // A shell stands in for a database, and a command for a query.
  await create('shop_db', 'n2', 'exec nc -ll -p 5432 -e sh')
  await create(
    'shop_web',
    'n1',
    'echo ok >/tmp/index.html; httpd -p 81 -h /tmp; exec httpd -f -h /tmp',
    'mesh.http=80,81',
  )
  await create('blog_web', 'n3', 'exec sleep 999')
  const web = await soon(() => taskOn(n1, 'shop_web'))
  const blog = await soon(() => taskOn(n3, 'blog_web'))
  const dbVip = await vipOf('shop_db')
  const webVip = await vipOf('shop_web')

  const session = (script: string, host = dbVip) =>
    sh(web, `timeout 50 bash -c 'exec 3<>/dev/tcp/${host}/5432 && ${script}'`)
  const ping = 'echo echo >&3 && read -u 3'
  const getShop = () => sh(blog, `timeout 3 busybox wget -Y off -qO- ${webVip}`)
  const waitForSessions = (count: number) =>
    soon(async () =>
      assert.equal(Number(await sh(web, 'ss -Htn state established dport = :5432 | wc -l')), count),
    )
  const answered = ['shop_web shop_db 5432/tcp allowed', 'blog_web shop_web 80/tcp allowed']

  await t.test('isolation stops at a call that was seen, also through the ingress', async () => {
    await soon(() => session(ping))
    await soon(getShop)
    await soon(async () => assert.deepEqual(await calls(), answered))
    await assert.rejects(
      ctl('network isolate proxy'),
      /mesh.callers=stack\/shop,service\/blog_web:80 on shop_web/,
    )

    await ctl('network isolate --accept calls:proxy proxy')
    await soon(async () => {
      await assert.rejects(getShop())
      assert.match(await ctl('network calls --refused'), /blog_web +shop_web .*refused/)
    })
    assert.match((await manager.meshctl('doctor')).stdout, /shop_web has refused blog_web/)
  })

  /** Replaces the database's task during some sessions, and returns their output and for how long they went on. */
  const updateDuring = async (scripts: readonly string[], ...flags: string[]) => {
    const ended = Promise.all(scripts.map((script) => session(script)))
    await waitForSessions(scripts.length)
    const { id } = await taskOn(n2, 'shop_db')
    await ctl('service update -d --force', ...flags, 'shop_db')
    const startMs = performance.now()
    const outputs = await ended
    const elapsedMs = performance.now() - startMs

    await soon(async () => assert.notEqual((await taskOn(n2, 'shop_db')).id, id))
    await soon(() => session(ping))
    return { outputs, elapsedMs }
  }

  await t.test('with mesh.drain, the last task waits for an idle connection', async () => {
    const paused = `${ping} && ${ping} && sleep 8 && ${ping} && echo done`
    const { outputs } = await updateDuring([paused], '--label-rm=mesh.drain')
    assert.deepEqual(outputs, ['done\n'])
  })

  await t.test(
    'by default, it waits for a running query, and not for idle connections',
    async () => {
      const query = `${ping} && ${ping} && echo "sleep 8; echo done" >&3 && cat <&3`
      assert.deepEqual((await updateDuring([query])).outputs, ['done\n'])

      const { elapsedMs } = await updateDuring(['cat <&3', `${ping} && ${ping} && cat <&3`])
      assert.ok(elapsedMs < defaultDrainMs - 1000, `the drain took ${elapsedMs} ms`)
    },
  )

  await t.test('calls outlast their tasks, their bridge and a crash of the daemon', async () => {
    await sh(await taskOn(n2, 'shop_db'), `timeout 3 busybox wget -Y off -qO- ${web.address}`)
    await manager.killDaemon()
    manager.start()
    const all = [...answered, 'blog_web shop_web 80/tcp refused', 'shop_db shop_web 80/tcp allowed']
    await soon(async () => assert.deepEqual(await calls(), all))

    // Only the kernel of n3 has this call when its last task ends.
    await ctl('network isolate --off proxy')
    await soon(() => sh(blog, `timeout 3 busybox wget -Y off -qO- ${webVip}:81`))
    await ctl('service scale -d blog_web=0')
    await soon(() => assert.rejects(sh(n3, 'nft list set ip mesh seen')))
    await assert.rejects(ctl('network isolate proxy'), /blog_web -> shop_web 81.tcp/)
  })

  await t.test('a client that waits for a task on a lost node is told', async () => {
    const { address } = await taskOn(n2, 'shop_db')
    const ended = Promise.all([dbVip, address].map((host) => session('cat <&3 2>&1 || true', host)))
    await waitForSessions(2)
    await sh(n2, 'ip link set eth0 down')
    for (const output of await ended) assert.match(output, /connection abort/)
  })
})
