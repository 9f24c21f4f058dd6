// The pages Volumes, Edge and Doctor in Chromium, with a failed backup, a failed order and a lost node on real engines.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  findViolations,
  launchChromium,
  openTab,
  runDashboard,
  showPage,
} from '#test/support/browser/dashboard-browser.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { ok } from '#test/support/meshctl.ts'

test('the dashboard while things fail', async (t) => {
  await using fixture = await EngineFixture.ofEngines(['system', 'system', 'system'])
  const [n1, n2, n3] = fixture.machines
  const ctl = (line: string, ...rest: string[]) => ok(n1, ...line.split(' '), ...rest)
  const create = (flags: string, script = 'exec httpd -f -h /etc') =>
    ctl(
      `service create --no-resolve-image --stop-signal KILL --update-monitor 1s --constraint node.hostname==n1 --name ${flags} busybox sh -c`,
      script,
    )

  await ctl('node demote n2 n3')
  await using dashboard = await runDashboard(n1.daemon.socketPath)
  await using browser = await launchChromium()
  const { page, faults } = await openTab(browser, dashboard.address(), { reducedMotion: 'reduce' })
  t.afterEach(() => assert.deepEqual(faults, []))
  // Playwright puts a space wherever a name may break on a phone.
  const row = (table: string, name: RegExp) =>
    page.getByRole('group', { name: table, exact: true }).getByRole('row', { name })
  const notice = (hasText: RegExp) => page.locator('.notice', { hasText })

  /** Checks the open page in both themes, and that a phone shows all of it. */
  async function checkLayout(): Promise<void> {
    for (const [colorScheme, width] of [
      ['dark', 360],
      ['light', 1280],
    ] as const) {
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize({ width, height: 800 })
      assert.deepEqual(await findViolations(page), [])
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width)
      const overflows = await page
        .locator('.scroller:has(.paths)')
        .evaluateAll((all) =>
          all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.ariaLabel),
        )
      assert.deepEqual(overflows, [])
    }
    assert.doesNotMatch(await page.locator('main').innerText(), /`/)
  }

  await t.test(
    'Volumes shows an excluded part, a failed backup, a restore point and the target',
    async () => {
      const site = join(fixture.dir, 'a-folder-with-a-long-name-that-has-no-space-in-it')
      mkdirSync(join(site, 'media'), { recursive: true })
      for (const name of ['page', 'media/film']) writeFileSync(join(site, name), name)
      await create(
        `site --mount type=bind,src=${site},dst=/site --label mesh.backup.exclude=/site/media`,
      )
      await create(
        'db --mount src=rows,dst=/data --label mesh.backup.dump=false',
        'date >/data/a; exec sleep 1d',
      )
      await create(
        'cache --mount src=blobs,dst=/data --label mesh.backup=none',
        'date >/data/a; exec sleep 1d',
      )
      await n2.engine?.docker(
        'run',
        '--rm',
        '--network=none',
        '-v',
        'rows:/data',
        'busybox',
        'touch',
        '/data/unrelated',
      )
      await ctl('backup target add spare node:n2 --schedule=@yearly')
      await ctl('backup run site')
      assert.notEqual((await n1.daemon.meshctl('backup', 'run', 'db')).code, 0)
      await n1.engine?.docker('tag', 'busybox', 'busybox:2')
      await create('notes --mount src=notes,dst=/data', 'date >>/data/a; exec sleep 1d')
      await ctl('service update --no-resolve-image --image busybox:2 notes')

      await showPage(page, '#/volumes', 'Volumes')
      await row('Backups', /in-it spare partial without \S+\/media/).waitFor()
      await row('Backups', /^rows spare failed .*exited with 1/).waitFor()
      await row('Mounts without a backup', /\/ ?media site it is excluded/).waitFor()
      await row('Mounts without a backup', /^blobs cache .*mesh.backup=none/).waitFor()
      await row(
        'Kept volumes',
        /^rows .*backup: failed .* never never none outside its home$/,
      ).waitFor()
      await row('Restore points', /^notes n1 .*Before a deploy of notes/).waitFor()
      await row('Backup targets', /^spare node:n2 /).waitFor()
      await checkLayout()
    },
  )

  await t.test(
    'Edge and Doctor say that the edge is off, and then that an order has failed',
    async () => {
      await create('shop --label mesh.route=shop.example.com:80')
      await showPage(page, '#/ingress', 'Edge and published ports')
      await notice(/The edge is off/).waitFor()
      await showPage(page, '#/doctor', 'Doctor')
      await notice(/the edge is off, so nothing serves the routes of shop/).waitFor()

      await ctl('edge enable')
      await page.getByRole('button', { name: 'Check again' }).click()
      await notice(/only a self-signed certificate for shop.example.com/).waitFor()

      // Nothing listens at this directory.
      await ctl('edge update --acme-email ops@example.com --acme-directory https://127.0.0.1:1/dir')
      await showPage(page, '#/ingress', 'Edge and published ports')
      await row('Certificates', /^shop\. ?example\. ?com failed .*meshctl cert renew/).waitFor()
      await checkLayout()
      await showPage(page, '#/doctor', 'Doctor')
      await notice(/certificate for shop.example.com could not be ordered/).waitFor()
      await row('Checks', /^backups Error/).waitFor()
    },
  )

  await t.test('an open Doctor page notices a lost node', async () => {
    await n3.daemon.killNode()
    await notice(/^Error in nodes: n3/).waitFor()
    await checkLayout()
    await showPage(page, '#/ingress', 'Edge and published ports')
    await notice(/Some nodes did not report: n3/).waitFor()
  })
})
