// The text of a page's search field.
import { useEffect, useState } from 'preact/hooks'
import { searchHref, type PageLocation } from './logic/location.ts'
import { page } from './store.ts'

/** Keeps a search in the page's address, so that the browser's Back button returns to it. */
export function useSearch(section: PageLocation['section']): [string, (text: string) => void] {
  const [search, setSearch] = useState(page.value?.search ?? '')
  useEffect(() => setSearch(page.value?.search ?? ''), [page.value])
  const onSearch = (text: string): void => {
    setSearch(text)
    history.replaceState(null, '', searchHref(section, text))
  }
  return [search, onSearch]
}
