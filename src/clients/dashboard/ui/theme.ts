// The colour theme. It follows the system until the user chooses the other one.
import { computed, effect, signal } from '@preact/signals'

type Theme = 'light' | 'dark'

const storageKey = 'meshd.theme'
const darkQuery = matchMedia('(prefers-color-scheme: dark)')
const systemTheme = (): Theme => (darkQuery.matches ? 'dark' : 'light')
const stored = localStorage.getItem(storageKey)

const system = signal(systemTheme())
const chosen = signal<Theme | null>(stored === 'light' || stored === 'dark' ? stored : null)

/** The theme in effect. */
export const theme = computed(() => chosen.value ?? system.value)

/** Switches to the other theme. Choosing the system's theme follows the system again. */
export function toggleTheme(): void {
  const next = theme.value === 'dark' ? 'light' : 'dark'
  chosen.value = next === system.value ? null : next
  if (chosen.value === null) localStorage.removeItem(storageKey)
  else localStorage.setItem(storageKey, next)
}

darkQuery.addEventListener('change', () => {
  system.value = systemTheme()
})
effect(() => {
  document.documentElement.style.colorScheme = theme.value
})
