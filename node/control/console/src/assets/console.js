// Keeps pages current. Elements with `data-live` and an id are replaced by those of a fresh copy of the page: after
// a change of the configuration, and every `data-every` seconds. What somebody is working in stays as it is.
"use strict";
(() => {
  const TIMEOUT_MS = 15000;
  // How long a form that was sent is not sent again. Changes take less.
  const SENDING_MS = 5000;
  // Before the next attempt, if the node does not answer or refuses.
  const AGAIN_MS = 15000;
  const live = () => [...document.querySelectorAll("[data-live][id]")];
  const connection = document.getElementById("connection");
  const noAnswer = connection.textContent;
  const parse = (text) => new DOMParser().parseFromString(text, "text/html");

  // The text that the server sent last. The page differs from it once somebody opens a part of it.
  const sent = new Map(live().map((part) => [part.id, part.innerHTML]));
  const targets = (part) => [...part.querySelectorAll("a, button, summary, .plot")];
  // Rows move when others come and go, so a button is found again by what it does, not by its place.
  const purpose = (target) => target.matches(".plot") ? target.previousSibling.textContent : [target.getAttribute("aria-label"), target.getAttribute("href"),
    target.form?.getAttribute("action"), target.textContent].join("\n");
  const isChanged = (field) => field.checked !== field.defaultChecked ||
    (field.value !== field.defaultValue && field.type !== "select-one");
  const isEdited = (part) => [...part.querySelectorAll("input, textarea, select")].some((field) =>
    field === document.activeElement || isChanged(field));

  // Times are in UTC without this script.
  const units = [["year", 31536000], ["month", 2592000], ["day", 86400], ["hour", 3600], ["minute", 60]];
  const relative = new Intl.RelativeTimeFormat("en", { numeric: "always" });
  const clock = (seconds) => new Date(seconds * 1000).toLocaleTimeString("en-GB");
  const day = (seconds) => new Date(seconds * 1000).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  function tellTimes() {
    for (const part of document.querySelectorAll("[data-time]")) {
      const at = Number(part.dataset.time);
      const seconds = at - Date.now() / 1000;
      const [unit, length] = units.find(([, length]) => Math.abs(seconds) >= length) ?? ["", 1];
      part.title = new Date(at * 1000).toLocaleString();
      part.textContent = unit ? relative.format(Math.trunc(seconds / length), unit) : "just now";
    }
    for (const part of document.querySelectorAll("[data-clock]")) part.textContent = clock(part.dataset.clock).slice(0, 5);
    for (const part of document.querySelectorAll("[data-day]")) part.textContent = day(part.dataset.day);
  }
  tellTimes();
  setInterval(tellTimes, 30000);

  function replace(part, fresh) {
    part.dataset.every = fresh.dataset.every ?? "";
    // The copy of a part with `data-keep` has only the rows that are new.
    if (part.dataset.keep) {
      part.prepend(...fresh.children);
      [...part.children].slice(Number(part.dataset.keep)).forEach((row) => row.remove());
      return;
    }
    if (fresh.innerHTML === sent.get(part.id) || isEdited(part)) return;
    // A click would be lost if its button were replaced before it ends.
    if (part.querySelector(":is(a, button):active")) return;
    sent.set(part.id, fresh.innerHTML);
    const focused = part.contains(document.activeElement) && purpose(document.activeElement);
    const open = [...part.querySelectorAll("details")].map((details) => details.open);
    part.replaceChildren(...fresh.childNodes);
    part.querySelectorAll("details").forEach((details, at) => { details.open = open[at] ?? details.open; });
    if (focused) targets(part).find((target) => purpose(target) === focused)?.focus({ preventScroll: true });
    part.querySelectorAll("a[data-more]").forEach((link) => more.observe(link));
    tellTimes();
    pointAgain();
  }

  // The values of a graph at one of its points: under the pointer, or where the arrow keys have moved to.
  let pointed = null;
  const plots = () => [...document.querySelectorAll(".plot")];
  const linesOf = (plot) => [...plot.parentElement.querySelectorAll("[data-values]")];
  const lastOf = (plot) => linesOf(plot)[0].dataset.values.split(",").length - 1;
  function element(className, ...content) {
    const made = document.createElement("div");
    made.className = className;
    made.append(...content);
    return made;
  }
  function point(plot, wanted) {
    document.querySelector(".cursor")?.remove();
    pointed = null;
    if (!plot) return;
    const at = Math.min(Math.max(wanted, 0), lastOf(plot));
    pointed = [plots().indexOf(plot), at];
    const { first, step, unit } = plot.parentElement.dataset;
    const values = linesOf(plot).map((line) => {
      const value = line.dataset.values.split(",")[at];
      return element(line.className, `${line.dataset.name} ${value ? `${value} ${unit}` : "–"}`);
    });
    const time = Number(first) + at * step;
    const tip = element("tip", step > 60 ? `${day(time)}, ${clock(time).slice(0, 5)}` : clock(time), ...values);
    tip.role = "status";
    const share = at / Math.max(lastOf(plot), 1);
    const cursor = element(share > 0.5 ? "cursor late" : "cursor", tip);
    cursor.style.left = `${share * 100}%`;
    plot.append(cursor);
  }
  const pointAgain = () => pointed && point(plots()[pointed[0]], pointed[1]);
  for (const name of ["pointermove", "pointerdown"]) {
    document.addEventListener(name, (event) => {
      const plot = event.target.closest?.(".plot");
      const box = plot?.getBoundingClientRect();
      if (plot || pointed) point(plot, plot && Math.round((event.clientX - box.left) / box.width * lastOf(plot)));
    });
  }
  document.addEventListener("keydown", (event) => {
    const move = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (move && event.target.matches(".plot")) {
      const isHere = pointed && plots()[pointed[0]] === event.target;
      point(event.target, isHere ? pointed[1] + move : lastOf(event.target));
      event.preventDefault();
    } else if (event.key === "Escape" || event.key === "Tab") {
      point(null);
    }
  });

  // Says why the page is not current, or nothing.
  function warn(problem) {
    if (problem && connection.textContent !== problem) connection.textContent = problem;
    connection.hidden = !problem;
  }

  // A fresh copy of a page, or null after a warning.
  async function copyOf(address, headers) {
    try {
      const response = await fetch(address, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
      const copy = parse(await response.text());
      if (response.redirected && new URL(response.url).pathname === "/login") {
        if ([...document.querySelectorAll("form[method=post] :is(input, textarea)")].some(isChanged)) {
          warn("Your login has ended. What you typed is kept if you send it.");
        } else {
          // Loading this page again could repeat a form that was sent.
          location.assign(`/login?next=${encodeURIComponent(location.pathname + location.search)}`);
        }
        return null;
      }
      if (response.ok) return copy;
      const reason = copy.querySelector("main .error")?.textContent ?? response.statusText;
      warn(response.status === 404 ? "This was deleted." : `This page is not current: ${reason}`);
    } catch {
      warn(noAnswer);
    }
    return null;
  }

  let isTyping = false;
  let running = false;
  let again = false;
  let failed = 0;
  async function refresh() {
    if (document.getElementById("paused")?.checked) return;
    if (running) { again = true; return; }
    running = true;
    const isTyped = isTyping;
    isTyping = false;
    try {
      const source = document.querySelector("[data-source]")?.dataset.source ?? location.href;
      // Without the header, an open page would keep its login for ever.
      const copy = await copyOf(source, isTyped ? {} : { "X-Refresh": "1" });
      clearTimeout(failed);
      if (!copy) {
        failed = setTimeout(() => { if (!document.hidden) refresh(); }, AGAIN_MS);
        return;
      }
      for (const part of live()) {
        const fresh = copy.getElementById(part.id);
        // Somebody has scrolled to later pages of it, which the copy does not have.
        if (!fresh || (part.dataset.scrolled && !isTyped)) continue;
        delete part.dataset.scrolled;
        replace(part, fresh);
      }
      warn("");
    } finally {
      running = false;
      if (again) { again = false; refresh(); }
    }
  }

  // Many changes at once are one refresh.
  let waiting = 0;
  const soon = () => { waiting ||= setTimeout(() => { waiting = 0; refresh(); }, 200); };

  // Browsers open six connections to a host for all tabs together, so only the visible one listens.
  let changes;
  let listening = 0;
  let isLost = false;
  function listen() {
    clearTimeout(listening);
    changes?.close();
    if (document.hidden) return;
    changes = new EventSource("/changes");
    for (const name of ["message", "error", "crud", "create", "update", "delete"]) changes.addEventListener(name, soon);
    changes.addEventListener("error", () => {
      isLost = true;
      // Browsers connect again by themselves, but not after a refusal: the node starts, or the role does not cover it.
      if (changes.readyState === EventSource.CLOSED) listening = setTimeout(listen, AGAIN_MS);
    });
    // Nobody has told this page what changed meanwhile.
    changes.addEventListener("open", () => { if (isLost) soon(); isLost = false; });
  }

  // The frame alone is no reason to ask again, unless it shows a pending guard.
  if (document.querySelector("main [data-live]:not(#guards), #guards[data-every]")) {
    listen();
    document.addEventListener("visibilitychange", () => { listen(); if (!document.hidden) soon(); });
    let waited = 0;
    setInterval(() => {
      const seconds = Math.min(...live().map((part) => Number(part.dataset.every) || Infinity));
      // A slow node is not asked without a pause.
      if (running || document.hidden || ++waited < seconds) return;
      waited = 0;
      refresh();
    }, 1000);
  }

  // A colleague who gets this address has not changed anything.
  const address = new URL(location.href);
  if (address.searchParams.has("changed")) {
    address.searchParams.delete("changed");
    history.replaceState(null, "", address);
  }

  // Long lists go on while somebody scrolls.
  const more = new IntersectionObserver(async ([entry]) => {
    const link = entry.target;
    if (!entry.isIntersecting || link.dataset.loading) return;
    link.dataset.loading = "yes";
    const copy = await copyOf(link.href);
    delete link.dataset.loading;
    // The link stays, so that nobody takes a part of the list for all of it.
    if (!copy) return;
    const list = document.querySelector("#records tbody");
    list.append(...copy.querySelectorAll("#records tbody tr"));
    const part = list.closest("[data-live]");
    if (part) part.dataset.scrolled = "yes";
    tellTimes();
    const next = copy.querySelector("a[data-more]");
    if (!next) { link.remove(); return; }
    link.href = next.href;
    more.unobserve(link);
    more.observe(link);
  }, { rootMargin: "600px" });
  document.querySelectorAll("a[data-more]").forEach((link) => more.observe(link));

  // A form with `data-search` shows its results while somebody types, in the live parts of the page.
  for (const form of document.querySelectorAll("form[data-search]")) {
    let typing = 0;
    form.addEventListener("input", () => {
      clearTimeout(typing);
      typing = setTimeout(() => {
        const found = new URL(form.action);
        found.search = new URLSearchParams(new FormData(form));
        history.replaceState(null, "", found);
        isTyping = true;
        refresh();
      }, 120);
    });
  }

  // Names of records that fit what somebody types.
  let naming = 0;
  document.addEventListener("input", (event) => {
    const list = event.target.list;
    if (!list?.dataset.names) return;
    clearTimeout(naming);
    naming = setTimeout(async () => {
      const found = await fetch(`${list.dataset.names}?q=${encodeURIComponent(event.target.value)}`).catch(() => null);
      const fresh = found?.ok && parse(await found.text()).getElementById(list.id);
      if (fresh?.children.length) list.replaceChildren(...fresh.children);
    }, 150);
  });

  // As the node reads files: in UTF-8, or in UTF-16 with a byte order mark.
  function decoded(buffer = new ArrayBuffer(0)) {
    const mark = new Uint8Array(buffer).subarray(0, 2).join();
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[mark] ?? "utf-8";
    try {
      return new TextDecoder(encoding, { fatal: true }).decode(buffer);
    } catch {
      const line = new TextDecoder(encoding).decode(buffer).split("\ufffd", 1)[0].split(/\r\n?|\n/).length;
      throw new Error(`line ${line}: a character is not in UTF-8; save the text as UTF-8`);
    }
  }

  // A chosen file is put into the text field, so that it can be read and changed before it is sent.
  for (const file of document.querySelectorAll("input[data-into]")) file.parentElement.hidden = false;
  document.addEventListener("change", async ({ target: file }) => {
    if (!file.dataset.into) return;
    const field = document.getElementById(file.dataset.into);
    file.setCustomValidity("");
    try {
      field.value = decoded(await file.files[0]?.arrayBuffer());
    } catch (error) {
      field.value = "";
      file.setCustomValidity(`${file.files[0].name}: ${error.message}`);
      file.reportValidity();
      field.addEventListener("input", () => file.setCustomValidity(""), { once: true });
    }
  });

  // Hides the parts of a page that do not have what somebody types.
  for (const input of document.querySelectorAll("input[data-filter]")) {
    input.parentElement.hidden = false;
    input.focus();
    input.addEventListener("input", () => {
      const wanted = input.value.trim().toLowerCase();
      const parts = [...document.querySelectorAll(input.dataset.filter)];
      for (const part of parts) part.hidden = !part.textContent.toLowerCase().includes(wanted);
      for (const group of new Set(parts.map((part) => part.closest("section")))) {
        group.hidden = !group.querySelector(`${input.dataset.filter}:not([hidden])`);
      }
    });
    input.addEventListener("keydown", (event) => {
      if (event.key === "Enter") document.querySelector(`${input.dataset.filter}:not([hidden]) a`)?.click();
    });
  }

  // Hides the settings beside it whose names and descriptions do not have what somebody types.
  for (const input of document.querySelectorAll("input[data-find]")) {
    input.parentElement.hidden = false;
    input.addEventListener("input", () => {
      const wanted = input.value.trim().toLowerCase();
      for (const part of input.closest("details").querySelectorAll(".field, .nested, .rows")) {
        part.hidden = !part.textContent.toLowerCase().includes(wanted);
        if (wanted && part.matches(".nested")) part.open = true;
      }
    });
    // It would send the form.
    input.addEventListener("keydown", (event) => { if (event.key === "Enter") event.preventDefault(); });
  }

  // The row for a new entry is copied when it is first opened, so that there is always an empty one after it.
  document.addEventListener("toggle", (event) => {
    const row = event.target;
    if (!row.open || !row.dataset.rows || row.nextElementSibling) return;
    const number = Number(row.dataset.number);
    const next = row.cloneNode(true);
    const [before, after] = [number, number + 1].map((own) => `${row.dataset.rows}.${own}`);
    for (const part of next.querySelectorAll("*")) {
      for (const name of ["name", "id", "for", "aria-describedby", "data-rows", "data-into"]) {
        if (part.hasAttribute(name)) part.setAttribute(name, part.getAttribute(name).replaceAll(before, after));
      }
    }
    next.open = false;
    next.dataset.number = number + 1;
    row.after(next);
    row.firstElementChild.textContent = "New entry";
  }, true);

  // A link to a part that is closed opens it.
  const openTarget = () => {
    // Ids have no characters that browsers escape. Decoding could fail, and what follows here would not run.
    const target = location.hash && document.getElementById(location.hash.slice(1));
    for (let part = target; part; part = part.parentElement) if (part.tagName === "DETAILS") part.open = true;
    if (target) target.scrollIntoView({ block: "center" });
  };
  openTarget();
  addEventListener("hashchange", openTarget);

  // `/` jumps to the search, as on other sites.
  document.addEventListener("keydown", (event) => {
    const writes = event.target.matches("input, textarea, select");
    if (event.key === "/" && !writes && !event.ctrlKey && !event.metaKey) {
      document.querySelector("input[type=search]")?.focus();
      event.preventDefault();
    }
  });

  // The first search after the start of a node makes its index, which takes seconds if there are many records. So it
  // begins while somebody still types.
  document.getElementById("q")?.addEventListener("focus", () => {
    fetch("/search").catch(() => null);
  }, { once: true });

  // The page is not loaded again, so that it keeps what somebody has typed.
  async function closeBanner(form, button) {
    const body = new URLSearchParams([[button.name, button.value]]);
    await fetch(form.action, { method: "POST", body, redirect: "manual" }).catch(() => null);
    form.closest(".notice").remove();
  }

  // The warning may be below the fold of a long form, and the next Enter must not confirm it unread.
  document.querySelector("#impact.bad")?.focus();

  // A second click would send a form again, and the page after it would tell only what became of the second one.
  const sending = new Set();
  addEventListener("pageshow", () => sending.clear());
  document.addEventListener("submit", (event) => {
    const form = event.target;
    if (sending.has(form)) { event.preventDefault(); return; }
    if (form.matches("[data-close]")) { event.preventDefault(); closeBanner(form, event.submitter); return; }
    const question = event.submitter?.dataset.confirm;
    if (question && !confirm(question)) { event.preventDefault(); return; }
    if ((event.submitter?.getAttribute("formmethod") ?? form.getAttribute("method")) === "post") {
      sending.add(form);
      setTimeout(() => sending.delete(form), SENDING_MS);
    }
    // The name of the button is part of the form, so it is switched off afterwards.
    const busy = form.dataset.busy;
    if (busy) setTimeout(() => { event.submitter.disabled = true; event.submitter.textContent = busy; });
  });

  document.addEventListener("click", async (event) => {
    const button = event.target.closest("[data-copy]");
    if (!button) return;
    const text = document.getElementById(button.dataset.copy);
    if (navigator.clipboard) {
      await navigator.clipboard.writeText(text.textContent);
      button.textContent = "Copied";
    } else {
      // Browsers let only pages with TLS or of this machine write to the clipboard.
      getSelection().selectAllChildren(text);
      button.textContent = "Selected: press Ctrl+C";
    }
  });
})();
