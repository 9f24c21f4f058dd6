// The map, the charts and the dialogs in Chromium, against real overlay networks, containers and volumes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  findViolations,
  launchChromium,
  openTab,
  runDashboard,
  showPage,
} from '#test/support/browser/dashboard-browser.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { sh } from '#test/support/user-namespace.ts'
import { skip, soon, startCluster, taskOn } from '../networks/mixed-cluster.ts'

/** The memory that the service `hog` fills, in MiB. */
const hogMebibytes = 200

const on = (node: string): string => `--constraint node.hostname==${node}`
const inStack = (stack: string): string =>
  `--network proxy --label com.docker.stack.namespace=${stack}`

const figureIn = (text: string | null): number =>
  Number(/: ([\d.]+) (?:MiB|CPUs)/.exec(text ?? '')?.[1])
const isFilled = (text: string | null): boolean => Math.abs(figureIn(text) - hogMebibytes) < 10

test('the dashboard on real engines', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines } = await startCluster(scope, 'dashboard')
  const [n1, , n3] = engines
  const ctl = (line: string, ...rest: string[]) => ok(manager, ...line.split(' '), ...rest)
  const create = (flags: string, script: string) =>
    ctl(
      `service create -d --no-resolve-image --init --update-monitor 1s --name ${flags} busybox sh -c`,
      script,
    )

  await ctl('network create --subnet 10.81.0.0/24 proxy')
  await create(`shop_db ${inStack('shop')} ${on('n2')}`, 'exec nc -ll -p 5432 -e echo row')
  await create(`shop_web ${inStack('shop')} ${on('n1')}`, 'exec sleep 999')
  await create(`blog_web ${inStack('blog')} ${on('n3')}`, 'exec sleep 999')
  await create(
    `hog ${on('n1')} --limit-cpu 0.1 --mount type=tmpfs,dst=/ram`,
    `dd if=/dev/zero of=/ram/file bs=1M count=${hogMebibytes}; while :; do :; done`,
  )
  await create('notes --mount type=volume,src=notes,dst=/data', 'date >>/data/log; exec sleep 999')

  const dashboard = scope.use(await runDashboard(manager.socketPath))
  const browser = scope.use(await launchChromium())
  const { page, faults } = await openTab(browser, dashboard.address(), { reducedMotion: 'reduce' })
  t.afterEach(() => assert.deepEqual(faults, []))
  const dialog = page.getByRole('dialog')

  await t.test('the map draws a call between two nodes, and then a refusal', async () => {
    const shop = await soon(() => taskOn(n1, 'shop_web'))
    const blog = await soon(() => taskOn(n3, 'blog_web'))
    const vip = /10\.81\.0\.\d+/.exec(await ctl('service inspect shop_db'))?.[0]
    const query = (task: typeof shop) => sh(task, `timeout 3 bash -c 'read </dev/tcp/${vip}/5432'`)
    await soon(() => query(shop))
    await showPage(page, '#/map', 'Map')
    await page.getByRole('link', { name: /^shop_web,.*calls shop_db on 5432/ }).waitFor()
    assert.equal(await page.locator('.arrow.refused').count(), 0)

    await ctl('service update -d --label-add mesh.callers=stack/shop shop_db')
    await soon(() => assert.rejects(query(blog)))
    await page.getByRole('link', { name: /^blog_web,.*refused by shop_db on 5432/ }).waitFor()
    await page.getByRole('row', { name: 'blog_web shop_db 5432/tcp proxy' }).waitFor()
    assert.equal(await page.getByRole('link', { name: /^shop_web,.*refused/ }).count(), 0)

    await showPage(page, '#/', 'Cluster')
    await page.getByRole('link', { name: 'blog_web → shop_db' }).click()
    await page.getByRole('heading', { name: 'Map of shop_db' }).waitFor()
  })

  await t.test('a second replica that would lack the data needs a second answer', async () => {
    await soon(async () => assert.match(await ctl('volume ls'), /notes +n\d/))
    await showPage(page, '#/services/notes', 'notes')
    await page.getByRole('button', { name: 'Scale' }).click()
    await page.getByLabel('Replicas').fill('2')
    await page.keyboard.press('Enter')
    await dialog.getByText('further replicas of notes would not share the data in /data').waitFor()
    await dialog.getByRole('button', { name: 'Scale anyway' }).waitFor()
    await page.keyboard.press('Enter')
    await dialog.waitFor({ state: 'detached' })
    assert.match(await ctl('service ls'), /notes +replicated +\d\/1 /)
  })

  await t.test('a rollback after a restart shows its image and the restore point', async () => {
    for (const engine of engines) await engine.docker('tag', 'busybox', 'busybox:2')
    await ctl('service update --no-resolve-image --image busybox:2 notes')
    await ctl('service restart notes')
    await page.getByRole('button', { name: 'Roll back' }).click()
    await dialog.getByText(/^~ Image: busybox:2 → busybox(:latest)?$/).waitFor()
    await dialog.getByText('notes writes data, which is not rolled back').waitFor()
    await dialog.getByText('meshctl service rollback --data notes').waitFor()
    assert.deepEqual(await findViolations(page), [])

    await dialog.getByRole('button', { name: 'Roll back' }).click()
    await page.getByText('Rolled back on request').waitFor()
    assert.doesNotMatch(await ctl('service ls'), /busybox:2/)
  })

  await t.test("the charts have a container's CPU and memory, and say since when", async () => {
    const chart = (label: string) => page.locator('.chart', { hasText: label })
    const legendOf = (label: string) =>
      chart(label).locator('.chart-legend span', { hasText: 'hog:' })

    // A node takes a sample each minute, and a use of CPU needs two.
    await eventually(
      async () => {
        await showPage(page, '#/', 'Cluster')
        await page.locator('.node h2').getByText('n1').click()
        const cpus = figureIn(await legendOf('CPU').textContent({ timeout: 5000 }))
        assert.ok(cpus > 0 && cpus < 0.12, `${cpus} CPUs with a limit of 0.1`)
        assert.ok(isFilled(await legendOf('Memory').textContent({ timeout: 5000 })))
      },
      180_000,
      5000,
    )
    assert.equal(
      await legendOf('CPU').getAttribute('style'),
      await legendOf('Memory').getAttribute('style'),
    )

    // The chart begins before the cluster, where no line has a figure.
    await chart('Memory')
      .locator('.u-over')
      .hover({ position: { x: 2, y: 20 } })
    await chart('Memory').getByText('hog: –').waitFor()

    await showPage(page, '#/services/hog/tasks', 'hog')
    const peak = await chart('Memory')
      .getByText(/^Peak since/)
      .textContent()
    assert.ok(isFilled(peak), peak ?? '')
  })
})
