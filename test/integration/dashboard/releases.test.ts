// The pages about a stack's releases in Chromium, against the real API on a `FakeMesh`.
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
import { pauseNewestRelease, startReleasedStack } from '#test/support/released-stack.ts'

const scope = new AsyncDisposableStack()
let stack: Awaited<ReturnType<typeof startReleasedStack>>
let page: Page
let faults: readonly string[]

before(async () => {
  stack = scope.use(await startReleasedStack())
  await stack.deploy({ db: 'db:1', web: 'web:1' })
  await stack.deploy({ db: 'db:1', web: 'bad:1', admin: 'admin:1' })
  await stack.deploy({ db: 'db:1', web: 'web:3' })
  pauseNewestRelease(stack.mesh, 's_web', 's_data has changed (<b>schema</b>)')

  const dashboard = scope.use(await runDashboard(stack.socketPath))
  const browser = scope.use(await launchChromium())
  const options = { reducedMotion: 'reduce', viewport: { width: 360, height: 740 } } as const
  ;({ page, faults } = await openTab(browser, dashboard.address(), options))
})

afterEach(() => assert.deepEqual(faults, []))
after(() => scope.disposeAsync())

const row = (table: string, name: RegExp) =>
  page.getByRole('group', { name: table, exact: true }).getByRole('row', { name })

test('a paused release is first on the first page, with the changed files and the way back', async () => {
  const first = page.locator('.page-header + .notice.bad')
  await first.getByText('s_data has changed (<b>schema</b>)').waitFor()
  assert.equal(await first.locator('code').first().textContent(), 'meshctl stack rollback --to 1 s')
  assert.equal(
    await first.getByRole('link', { name: 's_web' }).first().getAttribute('href'),
    '#/services/s_web',
  )
  await first.getByRole('link', { name: 'See the releases of s' }).click()
  await page.getByRole('heading', { name: 'Releases' }).waitFor()
})

test("a stack's page says what each release changed, who made it, and how it ended", async () => {
  await row('Releases', /^3 .*by \(socket\) s_web changed: web:3 paused/).waitFor()
  await row('Releases', /^2 .*s_admin added.* went back s_web has failed/).waitFor()
  await row('Releases', /^1 .* succeeded none$/).waitFor()
  await row('Services', /admin Stopped release 2 went back/).waitFor()
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360)
  assert.deepEqual(await findViolations(page), [])
})

test("the page of the stack's service says that the decision waits", async () => {
  await row('Services', /web/).getByRole('link').first().click()
  await page.locator('.tabs + .notice.bad').getByText('needs a decision').waitFor()
})

test('the timeout of a plan does not say that something may have changed', async () => {
  await showPage(page, '#/services/s_db/spec', 's_db')
  await page.evaluate(`{
    const send = fetch
    fetch = (path, options) => {
      if (!path.endsWith('/rollback')) return send(path, options)
      fetch = send
      return Promise.reject(new DOMException('', 'TimeoutError'))
    }
  }`)
  await page.getByRole('button', { name: 'Roll back' }).click()
  assert.match(await page.getByRole('dialog').getByRole('alert').innerText(), /is slow$/)
  await page.getByRole('button', { name: 'Cancel' }).click()
})

test('an unchanged service rolls its stack back, after the risk of the changed data', async () => {
  const dialog = page.getByRole('dialog')
  await page.getByRole('button', { name: 'Roll back' }).click()
  await dialog.getByRole('heading', { name: 'Roll back stack s' }).waitFor()
  await dialog.getByText('~ Image: web:3 → web:1').waitFor()
  await dialog.getByRole('alert').getByText('s_data has changed').waitFor()

  await dialog.getByRole('button', { name: 'Roll back anyway' }).click()
  await dialog.waitFor({ state: 'detached' })
  assert.equal(stack.images(), 'db:1 web:1')
  await page.getByRole('button', { name: 'Roll back', disabled: true }).waitFor()
})
