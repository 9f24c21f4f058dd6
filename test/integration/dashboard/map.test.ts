// The map and a node's page in Chromium, against the sample cluster of 60 services.
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import {
  findViolations,
  launchChromium,
  openTab,
  runDashboard,
  showPage,
} from '#test/support/browser/dashboard-browser.ts'
import { startSampleCluster, type SampleCluster } from '#test/support/browser/sample-cluster.ts'

const scope = new AsyncDisposableStack()
let cluster: SampleCluster
let page: Page
let faults: readonly string[]

before(async () => {
  cluster = scope.use(await startSampleCluster())
  await cluster.deploy()
  cluster.serve()
  const dashboard = scope.use(await runDashboard(cluster.socketPath))
  const browser = scope.use(await launchChromium())
  const options = { reducedMotion: 'reduce', viewport: { width: 900, height: 500 } } as const
  ;({ page, faults } = await openTab(browser, `${dashboard.address()}&page=map`, options))
})

afterEach(() => assert.deepEqual(faults, []))
after(() => scope.disposeAsync())

const vertexOf = (name: string) => page.locator(`.vertex[aria-label^="${name},"]`)
const readPositions = (): Promise<string[]> =>
  page
    .locator('.vertex')
    .evaluateAll((all) => all.map((it) => JSON.stringify(it.getBoundingClientRect())))

test('the map shows traffic, errors and refused calls, and new figures move nothing', async () => {
  await vertexOf('blog.example.com').getByText('18 req/s').waitFor()
  assert.equal(await page.locator('.vertex.workload').count(), 60)
  assert.equal(await page.locator('.arrow.refused').count(), 2)
  assert.match(
    (await vertexOf('blog_web').getAttribute('aria-label')) ?? '',
    /refused by shop_db on 5432/,
  )

  const positions = await readPositions()
  cluster.serve({ failing: 'blog_web', seconds: 60 })
  await vertexOf('blog.example.com').getByText('100% errors').waitFor()
  await page.locator('.map-problems').getByText('blog_web:').waitFor()
  assert.deepEqual(await readPositions(), positions)
})

test("the doctor's count moves nothing, because it may arrive at any time", async () => {
  const count = page.locator('nav .count')
  await count.waitFor()
  const positions = await readPositions()

  await count.evaluate((it) => it.style.setProperty('display', 'none'))
  assert.deepEqual(await readPositions(), positions)
  await count.evaluate((it) => it.style.removeProperty('display'))
})

test('the keyboard finds a host, and selects the service behind it', async () => {
  await page.getByLabel('Search the map').fill('blog.example')
  await vertexOf('shop_web').waitFor({ state: 'detached' })
  await page.locator('.map-problems a').last().focus()
  for (const key of ['Tab', 'ArrowRight', 'ArrowRight', 'Enter']) await page.keyboard.press(key)
  await page.getByRole('heading', { name: 'Map of blog_web' }).waitFor()
  await vertexOf('shop_db').waitFor()
})

test('the map is accessible in both themes, and no wider than a phone', async () => {
  await showPage(page, '#/map', 'Map')
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme })
    assert.deepEqual(await findViolations(page), [], colorScheme)
  }
  await page.setViewportSize({ width: 360, height: 500 })
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360)
})

test("a node's page has its links and its tasks, and is accessible", async () => {
  await showPage(page, '#/', 'Cluster')
  await page.getByRole('row', { name: 'blog_web → shop_db Call refused' }).waitFor()
  await page.locator('.node h2').getByText('n3').click()
  await page.getByRole('row', { name: 'n1 Direct Direct' }).waitFor()
  await page.getByRole('link', { name: 'shop_web.3' }).waitFor()
  assert.equal(await page.getByText('shop_web.1').count(), 0)
  assert.deepEqual(await findViolations(page), [])
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360)
})

test('on a phone, the map opens at a failing service', async () => {
  await showPage(page, '#/map', 'Map')
  cluster.serve({ failing: 'shop_api', seconds: 60 })
  await page.locator('.map-problems').getByText('shop_api:').waitFor()
  await showPage(page, '#/networks', 'Networks')
  await showPage(page, '#/map', 'Map')
  const box = (await vertexOf('shop_api').boundingBox()) ?? assert.fail()
  assert.ok(box.x >= 0 && box.x + box.width <= 360, JSON.stringify(box))
})

test('the first page names the sites of an edge that was switched off', async () => {
  const Labels = { 'mesh.route': 'site.example.com:80' }
  const TaskTemplate = { ContainerSpec: { Image: 'site:1' } }
  await cluster.call('POST', '/services/create', { Name: 'site', Labels, TaskTemplate })
  await cluster.call('POST', '/mesh/edge', { Enabled: false })
  await showPage(page, '#/', 'Cluster')
  await page.getByRole('row', { name: /^Edge .*nothing serves the routes of site Off/ }).waitFor()
})
