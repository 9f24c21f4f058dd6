// The dashboard's qualities in Chromium: accessibility, keyboard, phone width, roles and size.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { readFile, writeFile } from 'node:fs/promises'
import { connect, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import type { Browser, Page, WebSocket } from 'playwright-core'
import {
  findViolations,
  launchChromium,
  openTab,
  runDashboard,
  showPage,
  type RunningDashboard,
} from '#test/support/browser/dashboard-browser.ts'
import { plantRouteFaults } from '#test/support/browser/faulty-routes.ts'
import { DaemonCluster, waitUntilUp, type Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { lines, ok } from '#test/support/meshctl.ts'

const cluster = new DaemonCluster()
let manager: Daemon
let browser: Browser
let dashboard: RunningDashboard
let page: Page
let faults: readonly string[]
let visit: (host: string) => Promise<void>

const run = (line: string): Promise<string> => ok(manager, ...line.split(' '))
const create = (flags: string): Promise<string> => run(`service create -d --name ${flags}`)
const nowhere = '--constraint node.labels.zone==none'

before(async () => {
  ;[manager] = await cluster.startNodes('manager')
  await run('edge update --entrypoint-add web=18180,websecure=18143')
  await run('edge enable')
  await run('network create -d overlay --subnet 10.20.0.0/24 backend')
  await create('web --network backend --label mesh.route=web.localhost:80 meshd/whoami')
  await create('db --publish 18125:80 --label com.docker.stack.namespace=shop meshd/whoami')
  await create('idle --replicas 3 --update-parallelism 0 --update-monitor 1s none sleep 3600')
  await create(`waiting ${nowhere} none sleep 3600`)
  await create('failing --restart-condition none none false')
  await run('notify add --name dead http://127.0.0.1:1/')
  await manager.meshctl('notify', 'test')
  visit = await plantRouteFaults(manager, 18180)
  await visit('staff.test')
  browser = await launchChromium()
  dashboard = await runDashboard(manager.socketPath)
  ;({ page, faults } = await openTab(browser, dashboard.address(), { reducedMotion: 'reduce' }))
  await page.getByRole('link', { name: 'idle.3: running' }).waitFor()
})

afterEach(() => assert.deepEqual(faults, []))

after(async () => {
  await browser?.close()
  await dashboard?.[Symbol.asyncDispose]()
  await cluster[Symbol.asyncDispose]()
})

/** The address and the heading of each page, and a text that shows that its content is there. */
const pages = [
  ['#/', 'Cluster', 'Waiting for a node'],
  ['#/services', 'Stacks and services', 'web.localhost'],
  ['#/services/web', 'web', 'p95 latency'],
  ['#/services/web/access', 'web', 'Who can reach it'],
  ['#/services/web/spec', 'web', 'Labels.mesh.route'],
  ['#/services/db/traffic', 'db', 'Open connections'],
  ['#/services/waiting', 'waiting', '1 task pending'],
  ['#/services/failing/tasks', 'failing', 'Task failing.1 failed'],
  ['#/services/web/tasks', 'web', 'Peak'],
  ['#/routes', 'Routes', 'Shadowed'],
  ['#/routes/staff', 'staff', 'Where the time went'],
  ['#/routes?search=web.localhost', 'Routes', 'gets this URL'],
  ['#/stacks/shop', 'shop', 'No releases'],
  ['#/routes/cart', 'cart', 'This route is shadowed'],
  ['#/ingress', 'Edge and published ports', 'self-signed'],
  ['#/map', 'Map', 'web.localhost'],
  ['#/networks', 'Networks', '10.20.0.0/24'],
  ['#/volumes', 'Volumes', 'No kept volumes'],
  ['#/doctor', 'Doctor', 'published-ports'],
] as const

async function forEachPage(check: (hash: string) => Promise<void>): Promise<void> {
  for (const [hash, heading, text] of pages) {
    await showPage(page, hash, heading)
    await page.getByText(text).first().waitFor({ state: 'attached' })
    await check(hash)
  }
}

const background = (): Promise<string> =>
  page.evaluate(() => getComputedStyle(document.body).backgroundColor)

test('the first page and the map name a slow replica and a shadowed route', async () => {
  const panel = page.getByRole('group', { name: 'Need attention' })
  await panel.getByRole('row', { name: /^store.test\/cart \S+ Shadowed by store/ }).waitFor()
  await eventually(async () => {
    await visit('store.test')
    assert.ok(
      await panel.getByRole('row', { name: 'store.test store Slow replica store.2' }).isVisible(),
    )
  }, 60_000)

  await showPage(page, '#/map', 'Map')
  await page.locator('.vertex.entry.warn', { hasText: 'Shadowed' }).waitFor()
  await page.locator('.vertex.workload.warn', { hasText: 'Slow replica' }).waitFor()
})

test('the first page leads to a dead login server and a dead outside server', async () => {
  await using server = createServer((_, res) => res.end()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const dead = 'http://127.0.0.1:1'
  const servers = [
    { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` },
    { url: dead },
  ]
  const http = {
    routers: {
      nas: { rule: 'Host(`nas.test`)', service: 'nas' },
      locked: { rule: 'Host(`locked.test`)', service: 'nas', middlewares: ['gate'] },
    },
    middlewares: { gate: { forwardAuth: { address: 'http://gate:80' } } },
    services: { nas: { loadBalancer: { servers } } },
  }
  await create('gate --replicas 0 meshd/whoami')
  const file = join(cluster.dir, 'dynamic.yml')
  await writeFile(file, JSON.stringify({ http }))
  await run(`edge apply ${file}`)
  for (let round = 0; round < 3; round++) await visit('nas.test')
  await getOver(connect(18180, manager.address), { host: 'locked.test' }, 30_000)

  const panel = page.getByRole('group', { name: 'Need attention' })
  await showPage(page, '#/', 'Cluster')
  await panel.getByRole('link', { name: 'nas.test' }).click()
  await page.locator('.stage-item.bad', { hasText: '127.0.0.1:1' }).waitFor()

  await showPage(page, '#/', 'Cluster')
  await panel.getByRole('link', { name: 'locked.test' }).click()
  await page.locator('.notice.bad', { hasText: 'Middleware gate@file fails' }).waitFor()
  assert.equal(await page.getByText('is slow').count(), 0)
  await page
    .getByRole('group', { name: 'Failed requests' })
    .getByRole('row', { name: /GET \/.* gate@file/ })
    .waitFor()

  await showPage(page, '#/map', 'Map')
  await page.getByRole('link', { name: /^locked.test.*asks gate for a login/ }).waitFor()
})

test('axe-core finds no violation on any page, in either theme', async () => {
  const backgrounds = new Set<string>()
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme })
    await forEachPage(async (hash) => assert.deepEqual(await findViolations(page), [], hash))
    backgrounds.add(await background())
  }
  assert.equal(backgrounds.size, 2)
})

test('the doctor page has the settings that are not defaults', async () => {
  await showPage(page, '#/doctor', 'Doctor')
  const settings = page.getByRole('group', { name: 'Settings' })
  await settings.getByText('websecure=18143/tcp').waitFor()
  assert.equal(await settings.getByText('task-history-limit').count(), 0)
})

test('a route is a link to its entry point', async () => {
  await showPage(page, '#/services', 'Stacks and services')
  const link = page.getByRole('link', { name: 'web.localhost' })
  assert.equal(await link.getAttribute('href'), 'https://web.localhost:18143/')
})

test('a chosen theme and the session survive a reload', async () => {
  const light = await background()
  await page.getByRole('button', { name: 'Use the dark theme' }).click()
  await page.reload()
  await page.getByText('Live', { exact: true }).waitFor()
  assert.notEqual(await background(), light)
  await page.getByRole('button', { name: 'Use the light theme' }).click()
})

test('no page is wider than a phone', async () => {
  await page.setViewportSize({ width: 360, height: 740 })
  await forEachPage(async (hash) => {
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, hash)
  })
  await showPage(page, '#/services', 'Stacks and services')
  const state = await page.getByText('Failing', { exact: true }).boundingBox()
  assert.ok(state !== null && state.x + state.width <= 360)

  for (const name of ['web', 'failing']) {
    await showPage(page, `#/services/${name}/tasks`, name)
    await page.getByRole('table').first().waitFor()
    for (const table of await page.getByRole('group', { name: /^Task/ }).all()) {
      assert.equal(await table.evaluate((it) => it.scrollWidth - it.clientWidth), 0, name)
    }
    const node = await page.locator('.node-name').first().boundingBox()
    assert.ok(node !== null && node.height < 30, "a node's name has one line")
  }
  await page.setViewportSize({ width: 1280, height: 800 })
})

test('the log of a crash loop has its first failure', async () => {
  const script = `echo >>"$0"; run=$(wc -l <"$0"); seq 300; echo "run $run"; [ $run = 7 ] && exec sleep 3600`
  const command = ['sh', '-c', script, join(cluster.dir, 'runs')]
  await ok(
    manager,
    'service',
    'create',
    '-d',
    '--name=loop',
    '--restart-delay=10ms',
    'none',
    ...command,
  )
  await eventually(async () => assert.match(await run('service logs loop'), /run 7/), 60_000, 500)

  await showPage(page, '#/services/loop/logs', 'loop')
  await page.getByRole('log').getByText('run 1', { exact: true }).waitFor()

  // That task is removed by now, and its log can still be chosen.
  const source = page
    .getByRole('log')
    .locator('div', { hasText: /run 1$/ })
    .locator('.log-source')
  const label = `${await source.textContent()} (removed)`
  await page.getByLabel('Task whose log is shown').selectOption({ label })
  await page.getByRole('log').getByText('run 7', { exact: true }).waitFor({ state: 'detached' })
  await page.getByRole('log').getByText('run 1', { exact: true }).waitFor()
  await showPage(page, '#/', 'Cluster')
  await run('service rm loop')
})

test('the page of a broken service opens with the cause', async () => {
  await showPage(page, '#/services/failing', 'failing')
  assert.match((await page.locator('.tabs + *').textContent()) ?? '', /^1 task failed\..*exit/)
  const link = page.getByRole('link', { name: 'See its log' })
  assert.match((await link.getAttribute('href')) ?? '', /^#\/services\/failing\/logs\?task=\w+$/)
})

test('the history of tasks leads to the log of an ended task, which is read only once', async () => {
  const urls: string[] = []
  const onSocket = (socket: WebSocket): void => void urls.push(socket.url())
  page.on('websocket', onSocket)
  await showPage(page, '#/services/failing/tasks', 'failing')
  await page
    .getByRole('group', { name: 'Task history' })
    .getByRole('link', { name: 'failing.1' })
    .click()
  await page.getByText('No output yet').waitFor()
  await page.waitForTimeout(7000)
  page.off('websocket', onSocket)
  assert.equal(urls.filter((url) => /\/tasks\/.*follow=1/.test(url)).length, 1)
})

test('the stacks and services with problems come first', async () => {
  await showPage(page, '#/services', 'Stacks and services')
  await page.getByText('Failing', { exact: true }).waitFor()
  assert.equal(await page.locator('.panel h2').first().textContent(), 'Not in a stack')
  assert.equal(await page.locator('.service-link').first().textContent(), 'failing')
})

test('idle services do not hide an outage, and a link lists the services to check', async () => {
  const names = Array.from({ length: 7 }, (_, at) => `a${at}`)
  for (const name of names) {
    await create(`${name} --replicas 0 --label mesh.route=${name}.test:80 meshd/whoami`)
  }
  await create(`broken ${nowhere} --label mesh.route=z.test:80 meshd/whoami`)
  await showPage(page, '#/routes', 'Routes')
  await page.getByRole('row', { name: /^a6.test.*Scaled to 0/ }).waitFor()
  await showPage(page, '#/', 'Cluster')
  const panel = page.getByRole('group', { name: 'Need attention' })
  await panel
    .getByRole('row', { name: /^z.test broken No ready task 0.1 running: no suitable node/ })
    .waitFor()
  await panel.getByRole('row', { name: 'failing Failing' }).waitFor()
  assert.equal(await panel.getByText(/^a\d/).count(), 0)

  await page.getByRole('link', { name: /services to check/ }).click()
  await page.getByRole('heading', { name: 'Stacks and services' }).waitFor()
  await page.getByRole('link', { name: 'waiting' }).waitFor()
  assert.equal(await page.getByRole('link', { name: 'a0', exact: true }).count(), 0)
  await page.getByLabel('Filter services').fill('a6')
  await page.getByRole('link', { name: 'a6', exact: true }).click()
  await page.getByText('No output yet').waitFor()
  await page.goBack()
  assert.equal(await page.getByLabel('Filter services').inputValue(), 'a6')
  await run(`service rm broken ${names.join(' ')}`)
})

test('a service that was rolled back says why, and a stopped service starts', async () => {
  await create(
    'undone --replicas 2 --update-failure-action rollback --update-monitor 2s none sleep 3600',
  )
  await showPage(page, '#/services/undone', 'undone')
  await page.getByText('2/2 running').waitFor()
  await run('service update -d --args false undone')
  await page.getByText('Rolled back', { exact: true }).waitFor()
  await page.locator('.notice', { hasText: /The last update failed.*exit/ }).waitFor()
  await page.getByRole('link', { name: 'See the log of that task' }).click()
  await page
    .getByRole('option', { name: /^Task \d \(failed/, selected: true })
    .waitFor({ state: 'attached' })
  await showPage(page, '#/services/undone', 'undone')

  await run('service restart -d undone')
  await page.getByText('The last update failed').waitFor({ state: 'detached' })

  await run('service stop undone')
  await page.getByRole('button', { name: 'Start', exact: true }).click()
  assert.equal(await page.getByRole('button', { name: /Scale|Restart/ }).count(), 0)
  await page.getByText('It starts with 2 replicas').waitFor()

  // The dialog stays while its request is under way.
  const { promise: released, resolve: release } = Promise.withResolvers<void>()
  await page.route('**/start', (route) => released.then(() => route.continue()), { times: 1 })
  await page.getByRole('dialog').getByRole('button', { name: 'Start' }).click()
  await page.getByRole('button', { name: 'Sending…' }).waitFor()
  for (let count = 0; count < 3; count++) await page.keyboard.press('Escape')
  assert.ok(await page.getByRole('dialog').isVisible())
  release()
  await page.getByText('2/2 running').waitFor()
  await run('service rm undone')
})

test('a TCP port has byte rates, and no latency or errors', async () => {
  await showPage(page, '#/services', 'Stacks and services')
  const table = page.getByRole('group', { name: 'Services: shop' })
  await table.getByText('conn.').waitFor()
  const lastFour = async (cells: string) => (await table.locator(cells).allTextContents()).slice(-4)
  assert.deepEqual(await lastFour('th'), ['Received', 'Sent', 'p95', 'Errors'])
  assert.match((await lastFour('td')).join(), /^[^,]+\/s,[^,]+\/s,–,–$/)
})

const focusedName = (): Promise<string> =>
  page.evaluate(
    () => document.activeElement?.ariaLabel ?? document.activeElement?.textContent ?? '',
  )

async function pressUntilFocused(key: string, name: string): Promise<void> {
  for (let count = 0; count < 30; count++) {
    await page.keyboard.press(key)
    if ((await focusedName()) === name) return
  }
  assert.fail(`${key} does not reach ${name}`)
}

const runningIds = async (): Promise<string[]> =>
  lines(manager, 'service', 'ps', '-q', '--filter', 'desired-state=running', 'idle')

test('the keyboard alone opens a service, scales it, rolls it back and restarts it', async () => {
  await showPage(page, '#/', 'Cluster')
  await pressUntilFocused('Tab', 'db.1: running')
  await pressUntilFocused('ArrowRight', 'idle.2: running')
  await page.keyboard.press('Enter')
  await page.getByText('3/3 running').waitFor()
  await pressUntilFocused('Tab', 'Scale')
  await page.keyboard.press('Enter')
  await page.getByRole('dialog').waitFor()
  assert.deepEqual(await findViolations(page), [])
  await page.keyboard.type('4\n')
  await page.getByText('4/4 running').waitFor()
  assert.equal(await focusedName(), 'Scale')

  const confirm = async (name: string): Promise<void> => {
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').getByRole('button', { name }).waitFor()
    await pressUntilFocused('Tab', name)
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').waitFor({ state: 'detached' })
  }
  await pressUntilFocused('Tab', 'Roll back')
  await confirm('Roll back')
  await page.getByText('3/3 running').waitFor()
  const former = await runningIds()
  await pressUntilFocused('Shift+Tab', 'Restart')
  await confirm('Restart')
  await pressUntilFocused('Tab', 'Tasks')
  await page.keyboard.press('Enter')
  await page.getByText('Update completed').waitFor()
  assert.equal(new Set([...former, ...(await runningIds())]).size, 6)
})

test('a pending task is explained, and a rollout shows its progress', async () => {
  await showPage(page, '#/services/waiting', 'waiting')
  await page.locator('.notice', { hasText: 'node.labels.zone' }).waitFor()
  await showPage(page, '#/services/idle', 'idle')
  await run('service update -d --update-parallelism 1 --update-delay 1h --env-add A=1 idle')
  await page.getByText('1 of 3 tasks up to date').waitFor()
})

test('a hidden tab closes its streams, and opens them again when it is shown', async () => {
  const open = new Set<WebSocket>()
  page.on('websocket', (socket) => {
    open.add(socket)
    socket.on('close', () => void open.delete(socket))
  })
  await page.reload()
  // Headless Chromium never hides a tab.
  const setHidden = (value: boolean): Promise<void> =>
    page.evaluate((value) => {
      Object.defineProperty(document, 'hidden', { value, configurable: true })
      document.dispatchEvent(new Event('visibilitychange'))
    }, value)
  await eventually(() => assert.equal(open.size, 2))
  await setHidden(true)
  await eventually(() => assert.equal(open.size, 0))
  await setHidden(false)
  await eventually(() => assert.equal(open.size, 2))
})

test('six more windows of one browser each follow a log and the cluster', async () => {
  const script = 'while echo tick; do sleep 1; done'
  await ok(manager, 'service', 'create', '-d', '--name=clock', 'none', 'sh', '-c', script)
  const windows: Page[] = []
  for (let count = 0; count < 6; count++) {
    const window = await page.context().newPage()
    windows.push(window)
    await window.goto(new URL('#/services/clock', page.url()).href)
    await window.getByRole('log').getByText('tick').first().waitFor()
  }

  await run('service scale -d clock=2')
  for (const window of windows) {
    await window.getByText('2/2 running').waitFor()
    await window.getByRole('log').getByText('clock.2').first().waitFor()
  }
  for (const window of windows) await window.close()
  await run('service rm clock')
})

test('a late answer is blamed on the cluster, and a refused connection on meshctl', async () => {
  await page.route('**/api/mesh/volumes*', () => {})
  await showPage(page, '#/volumes', 'Volumes')
  await page.getByText('The cluster or the connection to it is slow').waitFor()
  await page.route('**/api/mesh/volumes*', (route) => route.abort('connectionrefused'))
  await page.getByText('meshctl dashboard does not respond').waitFor()
  await page.unrouteAll()
})

test('the header, the title and a dialog name the context', async () => {
  const env = { MESH_HOST: '', MESH_CONFIG: join(cluster.dir, 'config') }
  const host = `unix://${manager.socketPath}`
  const created = await meshctl('', ['context', 'create', 'staging', host], { env })
  assert.equal(created.code, 0, created.err)
  await using named = await runDashboard('', ['--context', 'staging', 'dashboard'], env)

  const { page: window } = await openTab(browser, named.address())
  await window.getByRole('banner').getByText('staging').waitFor()
  await showPage(window, '#/services/db', 'db')
  assert.equal(await window.title(), 'db · staging · meshd')
  await window.getByRole('button', { name: 'Restart' }).click()
  await window.getByRole('dialog').getByText('staging').waitFor()
  await window.context().close()
})

test('the log fills the first screen, and its download has every line of the chosen time', async () => {
  const script = 'seq 1000; printf "%05000d\\n" 0; echo done; exec sleep 3600'
  await ok(manager, 'service', 'create', '-d', '--name=talker', 'none', 'sh', '-c', script)
  const window = await page.context().newPage()
  await window.goto(new URL('#/services/talker', page.url()).href)
  await window.getByRole('log').getByText('done').waitFor()
  const { y, height } = (await window.getByRole('log').boundingBox()) ?? assert.fail()
  assert.ok(y < 400 && y + height > 760 && y + height <= 800, `${height} px from ${y}`)

  await window.getByLabel('Time range').selectOption('Last hour')
  const [download] = await Promise.all([
    window.waitForEvent('download'),
    window.getByRole('button', { name: 'Download' }).click(),
  ])
  assert.equal(download.suggestedFilename(), 'talker.log')
  const saved = await readFile(await download.path(), 'utf8')
  const numbers = Array.from({ length: 1000 }, (_, at) => String(at + 1))
  assert.deepEqual(saved.match(/(?<=^\S+Z talker\.1 ).*/gm), [...numbers, '0'.repeat(5000), 'done'])

  await window.evaluate((laterMs) => void (Date.now = () => laterMs), Date.now() + 600_000)
  await window.getByLabel('Time range').selectOption('Last 5 minutes')
  await window.getByText('No output in this time').waitFor()
  await window.close()
})

test('a reader has no buttons and cannot write, and a used address signs in no browser', async () => {
  const credentials = join(cluster.dir, 'reader')
  await run(`user add reader --role reader -o ${credentials}`)
  const args = ['-H', `tcp://${manager.address}`, '--tls-dir', credentials, 'dashboard']
  await using remote = await runDashboard('', args, { MESH_HOST: '' })
  const address = remote.address()
  const { page: reader } = await openTab(browser, address)
  await reader.getByText('read-only').waitFor()
  await showPage(reader, '#/services/db', 'db')
  assert.equal(await reader.locator('.actions button').count(), 0)
  const status = await reader.evaluate(async () => {
    const authorization = `Bearer ${localStorage.getItem('meshd.session')}`
    const headers = { authorization, 'content-type': 'application/json' }
    const options = { method: 'POST', headers, body: '{"Replicas":0}' }
    return (await fetch('/api/services/db/scale', options)).status
  })
  assert.equal(status, 403)
  await reader.context().close()

  const { page: second } = await openTab(browser, address)
  await second.getByText('This browser is not signed in').waitFor()
  await second.goto(remote.address())
  await second.getByRole('heading', { name: 'Cluster' }).waitFor()
  await second.context().close()
})

// This test comes late, because the alert takes over a minute to start.
test('a failing receiver is a notice, and the doctor page has the alerts', async () => {
  await showPage(page, '#/', 'Cluster')
  await page.getByText('Receiver dead gets no notifications').waitFor()
  await showPage(page, '#/doctor', 'Doctor')
  await page.getByRole('group', { name: 'Receivers' }).getByText('ECONNREFUSED').waitFor()
  await page.getByRole('group', { name: 'Alerts' }).getByText('waiting cannot be placed').waitFor()
})

test("the doctor's tab counts its findings, which link to their services", async () => {
  // The doctor's page renews its report when it opens.
  await showPage(page, '#/', 'Cluster')
  await page
    .getByRole('navigation')
    .getByRole('link', { name: /^Doctor ?\d+$/ })
    .click()
  await page.getByRole('link', { name: 'Service waiting' }).first().click()
  await page.getByText('1 task pending').waitFor()
})

test('the page reconnects after the manager has restarted', async () => {
  await showPage(page, '#/', 'Cluster')
  await manager.killDaemon()
  await page.getByText('This is the last known state').waitFor()
  manager.start()
  await waitUntilUp(manager)
  await page.getByText('Live', { exact: true }).waitFor()
})

test('with 2,000 tasks, a change costs the page less than 50 ms of CPU time', async (t) => {
  // The tasks stay pending, so the cluster has them all without running 2,000 processes.
  const tileCount = (count: number): Promise<unknown> =>
    page.waitForFunction(
      (wanted) =>
        document.querySelector('.unscheduled')?.getElementsByClassName('tile').length === wanted,
      count,
      { polling: 250 },
    )
  await run('service scale -d waiting=2000')
  await tileCount(2000)
  await page.waitForFunction(() => document.querySelector('.unscheduled .is-busy') === null)
  const devtools = await page.context().newCDPSession(page)
  await devtools.send('Performance.enable', { timeDomain: 'threadTicks' })
  const cpuMs = async (): Promise<number> => {
    const { metrics } = await devtools.send('Performance.getMetrics')
    return (metrics.find(({ name }) => name === 'TaskDuration')?.value ?? NaN) * 1000
  }
  const changes = 10
  const startMs = await cpuMs()
  for (let count = 2001; count <= 2000 + changes; count++) {
    await run(`service scale -d waiting=${count}`)
    await tileCount(count)
  }
  const costMs = ((await cpuMs()) - startMs) / changes
  t.diagnostic(`${costMs.toFixed(1)} ms for each change`)
  assert.ok(costMs > 0 && costMs < 50, `${costMs} ms`)
  await showPage(page, '#/services/waiting/tasks', 'waiting')
  await page.getByRole('button', { name: 'Show more (1,990 not shown)' }).waitFor()
})
