// The entry point of the dashboard in the browser.
import { render } from 'preact'
import { redeemToken } from './api.ts'
import { App } from './app.tsx'
import { parseLocation } from './logic/location.ts'
import { followCluster, page } from './store.ts'
import './styles/base.css'
import './styles/components.css'
import './styles/routes.css'
import './styles/views.css'
import './styles/map.css'

let stopFollowing: (() => void) | null = null

/** Shows the page that the address names. An address such as `#token=…&page=map` starts a session first. */
async function navigate(): Promise<void> {
  const fields = new URLSearchParams(location.hash.slice(1))
  const token = fields.get('token')
  if (token !== null) {
    history.replaceState(null, '', `#/${fields.get('page') ?? ''}`)
    await redeemToken(token)
    stopFollowing?.()
    stopFollowing = null
  }
  stopFollowing ??= followCluster()
  page.value = parseLocation(location.hash)
}

addEventListener('hashchange', () => void navigate())
void navigate()
render(<App />, document.getElementById('app') as HTMLElement)
