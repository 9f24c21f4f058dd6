// The dashboard in Chromium, against a real cluster of three nodes.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import type { Browser, Page } from 'playwright-core'
import {
  findViolations,
  launchChromium,
  openTab,
  runDashboard,
  showPage,
  type RunningDashboard,
} from '#test/support/browser/dashboard-browser.ts'
import { plantRouteFaults } from '#test/support/browser/faulty-routes.ts'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { get } from '#test/support/http.ts'
import { OpenLoopLoad } from '#test/support/load/open-loop.ts'
import { ok } from '#test/support/meshctl.ts'

const port = 18124
/** The rates of `GET /mesh/stats` are averages over this time. */
const rateWindowMs = 12_000

const cluster = new DaemonCluster()
let nodes: [Daemon, Daemon, Daemon]
let browser: Browser
let dashboard: RunningDashboard
let page: Page
let faults: readonly string[]

before(async () => {
  nodes = await cluster.startNodes('manager', 'worker', 'worker')
  browser = await launchChromium()
  dashboard = await runDashboard(nodes[0].socketPath)
  // Animations and a large window would only cost CPU time.
  const options = { reducedMotion: 'reduce', viewport: { width: 900, height: 500 } } as const
  ;({ page, faults } = await openTab(browser, dashboard.address(), options))
})

afterEach(() => assert.deepEqual(faults, []))

after(async () => {
  await browser?.close()
  await dashboard?.[Symbol.asyncDispose]()
  await cluster[Symbol.asyncDispose]()
})

const poll = <T>(attempt: () => Promise<T>): Promise<T> => eventually(attempt, 120_000, 500)
const cardOf = (node: string) =>
  page.locator('.node', { has: page.locator(`h2 a:text-is("${node}")`) })
const runningOn = (node: string): Promise<string[]> =>
  cardOf(node).locator('.tile[aria-label^="idle."][aria-label$=": running"]').allTextContents()
const runningByNode = (): Promise<string[][]> => Promise.all(['n1', 'n2', 'n3'].map(runningOn))

test('an empty cluster shows its nodes, and the token leaves the address', async () => {
  await page.getByText('No services yet').waitFor()
  assert.deepEqual(await page.locator('.node h2').allTextContents(), ['n1', 'n2', 'n3'])
  assert.deepEqual(await page.locator('.node .badge').allTextContents(), [
    'leader',
    'worker',
    'worker',
  ])
  assert.doesNotMatch(page.url(), /token/)
  assert.equal(await page.locator('.cluster-name').textContent(), 'n1')
})

test('scaling a service in the browser makes its tiles appear', async () => {
  await ok(nodes[0], 'service', 'create', '-d', '--name', 'idle', 'none', 'sleep', '3600')
  await page.getByRole('link', { name: 'idle.1: running' }).click()
  await page.getByRole('button', { name: 'Scale' }).click()
  await page.getByLabel('Replicas').fill('6')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'Tasks' }).click()
  await page.getByText('Scaled from 1 to 6').waitFor()
  await showPage(page, '#/', 'Cluster')
  await poll(async () => {
    const counts = (await runningByNode()).map(({ length }) => length)
    assert.deepEqual(counts, [2, 2, 2])
  })
})

test('the request rate is within 10 % of what was sent', async () => {
  await ok(
    nodes[0],
    ...['service', 'create', '-d', '--name', 'web', '--constraint', 'node.role==manager'],
    '--label=mesh.reschedule=2s',
    ...['--label', `mesh.ingress.${port}.protocol=http`, '--publish', `${port}:80`, 'meshd/whoami'],
  )
  const urls = nodes.map(({ address }) => `http://${address}:${port}/`)
  for (const url of urls) await poll(async () => assert.equal((await get(url)).status, 200))
  await showPage(page, '#/services/web/traffic', 'web')
  assert.equal(await page.getByRole('link', { name: `:${port}` }).getAttribute('href'), urls[0])
  const figure = page.locator('.chart', { hasText: 'Requests per second' }).locator('.figure-value')
  const load = new OpenLoopLoad({ urls, periodMs: 1000, keepAliveClients: 3 })
  try {
    // A busy machine sends less than planned, so the reference is what the generator did send.
    await poll(async () => {
      const shown = Number(await figure.textContent())
      const fromMs = load.nowMs - rateWindowMs
      const sent = load.results.filter(({ atMs }) => atMs > fromMs).length / (rateWindowMs / 1000)
      assert.ok(fromMs > 0 && sent > 5, `only ${sent} requests a second were sent`)
      assert.ok(Math.abs(shown - sent) <= sent / 10, `shown: ${shown}, sent: ${sent}`)
    })
  } finally {
    await load.end()
  }
  assert.equal(await page.locator('.chart canvas').count(), 3)
})

test('markup in names, labels and log lines stays text, and no variable is shown', async () => {
  const markup = '<img src=x id=injected onerror=alert(1)>'
  await ok(nodes[0], 'edge', 'update', '--entrypoint-add', 'web=18180,websecure=18143')
  await ok(nodes[0], 'edge', 'enable')
  await ok(
    nodes[0],
    ...['service', 'create', '-d', '--name', 'markup', '--env', 'PASSWORD=hunter2'],
    ...['--label', `com.docker.stack.namespace=${markup}`, '--label', 'traefik.enable=true'],
    ...['--label', `traefik.http.routers.a.rule=${markup}`, '--constraint', 'node.role==manager'],
    ...['none', 'sh', '-c', `echo '${markup}'; exec sleep 3600`],
  )
  await showPage(page, '#/services', 'Stacks and services')
  await page.getByRole('heading', { name: markup }).waitFor()
  await showPage(page, '#/services/markup', 'markup')
  await page.getByRole('log').getByText(markup).waitFor()
  await page.getByRole('link', { name: 'Spec' }).click()
  await page.getByRole('row', { name: 'Env.PASSWORD hidden' }).waitFor()
  assert.doesNotMatch(await page.content(), /hunter2/)
  await showPage(page, '#/ingress', 'Edge and published ports')
  await page.getByText('listening on every node').first().waitFor()
  await showPage(page, '#/routes', 'Routes')
  await page.getByRole('heading', { name: 'Label problems' }).waitFor()
  await page.locator('.route-link', { hasText: markup }).click()
  await page.locator('.rule', { hasText: markup }).waitFor()
  await showPage(page, `#/services/${encodeURIComponent(markup)}`, `There is no service ${markup}`)
  assert.equal(await page.locator('#injected').count(), 0)
})

test('the pages of routes name a shadowed route, a slow replica and a slow login', async () => {
  const visit = await plantRouteFaults(nodes[0], 18180)
  await showPage(page, '#/routes', 'Routes')
  await page.getByRole('row', { name: /staff.test.*login at store/ }).waitFor()
  await page.getByRole('searchbox').fill('http://store.test/cart/1')
  await page.getByText('cart: matches, but has the lower priority').waitFor()
  await page.getByRole('cell', { name: 'Shadowed by store' }).getByRole('link').click()

  await page.getByText('Waiting for requests').waitFor()
  await poll(async () => {
    await visit('store.test', '/?q=hunter2')
    assert.ok(await page.getByText('store.2 is slower than the other replicas').isVisible())
  })
  assert.doesNotMatch(await page.content(), /hunter2/)

  await showPage(page, '#/routes/staff', 'staff')
  await poll(async () => {
    await visit('staff.test')
    assert.ok(await page.locator('.stage-item', { hasText: /^sso.*slow/ }).isVisible())
  })
  assert.deepEqual(await findViolations(page), [])
})

test('the tiles of a killed node move to the other nodes', async () => {
  await showPage(page, '#/', 'Cluster')
  const all = await poll(async () => {
    const tiles = await runningByNode()
    assert.ok(tiles.flat().length === 6 && tiles[2]?.length !== 0)
    return tiles.flat().sort()
  })
  await page.emulateMedia({ reducedMotion: 'no-preference' })
  await page.evaluate(`{
    const { animate } = Element.prototype
    Element.prototype.animate = function (...args) {
      this.dataset.slid = ''
      return animate.apply(this, args)
    }
  }`)
  await nodes[2].killNode()
  await cardOf('n3').getByText('Down', { exact: true }).waitFor()
  await poll(async () => {
    assert.equal(await cardOf('n3').locator('.tile').count(), 0)
    assert.deepEqual((await runningByNode()).flat().sort(), all)
  })
  assert.notEqual(await page.locator('.tile[data-slid]').count(), 0)
})

test('without a manager, the page says so and keeps the last known state', async () => {
  await nodes[0].killNode()
  await page.getByRole('alert').getByText('This is the last known state').waitFor()
  assert.equal(await page.locator('.node h2').count(), 3)
})
