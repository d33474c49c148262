#!/usr/bin/env python3
"""Tests the pages of the Explorer in a real browser (Chromium with its driver)."""

import argparse
import base64
import collections
import contextlib
import json
import math
import os
import re
import shutil
import struct
import subprocess
import tarfile
import tempfile
import time
import urllib.parse
import urllib.request
import zlib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE = 60
CHECK = ROOT / "target/debug/check"
LAYOUT = Path(__file__).with_name("layout.js").read_text(encoding="utf-8")
PICTURE = ROOT / "docs/learn/explorer.png"
SCOPE = "two-slots-two-ballots"
TRACE_FORMAT = 7
TWO_LEAD = "nodes.filter(n, n.leads).size() >= 2"
# WebDriver's codes for keys.
KEYS = {
    "Tab": "\ue004", "Enter": "\ue007", "Escape": "\ue00c", "End": "\ue010", "Home": "\ue011",
    "ArrowLeft": "\ue012", "ArrowRight": "\ue014",
}


def until(what, question):
    """Waits for an answer that is not empty."""
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        if answer := question():
            return answer
        time.sleep(0.05)
    raise AssertionError(f"there is no {what}")


class Browser:
    """A window, by the protocol WebDriver. Screenshots go to `pictures`, unless that is None."""

    def __init__(self, driver, size, dark, profile, pictures):
        self.driver, self.pictures = driver, pictures
        flags = [
            "--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync",
            "--disable-background-networking", "--disable-component-update", "--disable-lcd-text",
            f"--user-data-dir={profile}", "--force-prefers-reduced-motion",
        ]
        if dark:
            flags.append("--blink-settings=preferredColorScheme=0")
        # Chromium does not start as root otherwise.
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        wanted = {"browserName": "chrome", "goog:chromeOptions": {"args": flags}}
        begun = self.ask("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        self.session = f"/session/{begun['sessionId']}"
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": False}
        command = {"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics}
        self.ask("POST", f"{self.session}/goog/cdp/execute", command)

    def ask(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.driver + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise AssertionError(json.load(error)["value"]["message"]) from error

    def open(self, url):
        self.ask("POST", f"{self.session}/url", {"url": url})

    def run(self, script, *arguments):
        return self.ask("POST", f"{self.session}/execute/sync", {"script": script, "args": list(arguments)})

    def text(self, place):
        return self.run("return document.querySelector(arguments[0])?.textContent ?? ''", place)

    def click(self, place, words):
        """Clicks the first element whose text or label has these words."""
        script = """
            const [place, words] = arguments;
            const named = (one) => `${one.textContent} ${one.getAttribute('aria-label') ?? ''}`;
            const all = [...document.querySelectorAll(place)];
            const found = all.find((one) => !one.disabled && named(one).includes(words));
            found?.dispatchEvent(new MouseEvent('click', {bubbles: true}));
            return Boolean(found);"""
        until(f"{place} with {words!r}", lambda: self.run(script, place, words))

    def press(self, *keys):
        events = [{"type": kind, "value": KEYS.get(key, key)} for key in keys for kind in ("keyDown", "keyUp")]
        self.ask("POST", f"{self.session}/actions", {"actions": [{"type": "key", "id": "keys", "actions": events}]})

    def enter(self, place, text=""):
        """Focuses an element, types over its text, and presses Enter."""
        self.run("const one = document.querySelector(arguments[0]); one.focus(); one.select?.()", place)
        self.press(*text, "Enter")

    def type(self, place, text):
        """Replaces the text of an input."""
        self.run("const one = document.querySelector(arguments[0]); one.focus(); one.value = ''", place)
        if text:
            self.press(*text)

    def texts(self, place):
        return self.run("return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)", place)

    def wait_for(self, place, words):
        until(f"{place} with {words!r}", lambda: words in self.text(place))

    def download(self, place, directory):
        """Follows a link, and returns the file that the browser saves for it."""
        params = {"behavior": "allow", "downloadPath": str(directory)}
        self.ask("POST", f"{self.session}/goog/cdp/execute", {"cmd": "Browser.setDownloadBehavior", "params": params})
        file = directory / self.text(place)
        self.enter(place)
        until(file.name, lambda: file.exists() and file.stat().st_size)
        return file

    def errors(self):
        """The errors that the browser has logged since the last call."""
        log = self.ask("POST", f"{self.session}/se/log", {"type": "browser"})
        return [line["message"] for line in log if line["level"] == "SEVERE"]

    def count(self, place):
        return self.run("return document.querySelectorAll(arguments[0]).length", place)

    def has_focus(self, place):
        return self.run("return document.activeElement.matches(arguments[0])", place)

    def sees(self, place):
        """Whether the middle of an element is on the screen and not covered."""
        script = """
            const one = document.querySelector(arguments[0]);
            const {x, y, width, height} = one.getBoundingClientRect();
            return one.contains(document.elementFromPoint(x + width / 2, y + height / 2));"""
        return self.run(script, place)

    def follow(self, link):
        self.open("about:blank")
        self.open(link)
        until("page", lambda: self.text("#name"))

    def steps(self):
        return self.run("return data.moments.length - 1")

    def reaches(self, number):
        """Waits until the page shows the state after this many steps."""
        until(f"state {number}", lambda: self.run("return first() + at") == number)

    def back(self):
        self.ask("POST", f"{self.session}/back", {})

    def point_at(self, place):
        element = self.ask("POST", f"{self.session}/element", {"using": "css selector", "value": place})
        moves = [{"type": "pointerMove", "origin": element, "x": 0, "y": 0}]
        self.ask("POST", f"{self.session}/actions", {"actions": [{"type": "pointer", "id": "mouse", "actions": moves}]})

    def screenshot(self):
        return base64.b64decode(self.ask("GET", f"{self.session}/screenshot"))

    def inspect(self, name):
        """Demands a flawless layout, and that no script has failed."""
        if self.pictures:
            (self.pictures / f"{name}.png").write_bytes(self.screenshot())
        flaws = self.run(LAYOUT)
        assert not flaws, f"{name}: {flaws}"
        errors = self.errors()
        assert not errors, f"{name}: {errors}"

    def close(self):
        self.ask("DELETE", self.session)


def walk(browser, url):
    browser.open(f"{url}/walk")
    until("page", lambda: SCOPE in browser.text("#name"))
    assert "1+1+0 ballots" in browser.text("#bounds")
    browser.inspect("first-state")

    # A timer by its button, and then messages by their arrows.
    browser.enter("#choices button")
    until("step", lambda: browser.steps() == 1)
    assert browser.has_focus("#choices button")
    for count, message in enumerate(["deliver prepare(1.0) to node 1", "deliver promise(1.0"], start=2):
        browser.click("#steps .loose", message)
        until("step", lambda count=count: browser.steps() == count)
    assert "leads 1.0" in browser.text("#ring"), browser.text("#ring")
    assert browser.count("#steps [aria-label^=step][tabindex='0']") == 1, "Tab skips earlier steps"
    disabled = browser.run("return [...document.querySelectorAll('.choice')].map((one) => one.disabled)")
    assert disabled == sorted(disabled)
    idle = browser.run("return [...document.querySelectorAll('#choices details')].map((one) => one.textContent)")
    assert [text.split(" (")[0] for text in idle] == ["No effect", "Beyond the bounds"], idle
    assert "election timer node 2 may begin 0 ballots (--ballots)" in idle[1], idle
    assert browser.count(".choice:disabled") == browser.count(".choice .reason")

    # The browser's Back button goes back a step, and keeps the steps after it.
    browser.back()
    browser.reaches(2)
    assert browser.steps() == 3
    browser.ask("POST", f"{browser.session}/forward", {})
    browser.reaches(3)

    # A property explains itself under the pointer, and with the keyboard's focus.
    meanings = browser.run("return data.about.properties")
    browser.point_at(".rule")
    until("tip", lambda: meanings[browser.text(".rule").removeprefix("✓ ")] in browser.text("#tip:not([hidden])"))
    browser.point_at("#name")
    browser.run("document.querySelector('.rule').focus()")
    browser.press("Tab")
    assert meanings[browser.text(".rule:focus").removeprefix("✓ ")] in browser.text("#tip:not([hidden])")

    # The rules fill one line, and a button shows the rest.
    assert "✓ promises-kept" in browser.text("#rules") and "snapshots: not exercised" in browser.text("#rules")
    assert browser.sees("#more") and browser.count(".rule[hidden]")
    browser.enter("#more")
    assert not browser.count(".rule[hidden]")
    browser.inspect("properties")
    browser.press("Enter")
    assert browser.count(".rule[hidden]")

    browser.press("/")
    assert browser.has_focus("#watch")
    browser.enter("#watch", "1.promised, 1.typo")
    assert "no field 1.typo " in browser.text("#mistake")
    browser.press("Escape")
    assert browser.has_focus("#steps")
    assert browser.text("#steps [aria-label^='step 2'] .watched") == "1.0 | ?"
    browser.inspect("walk")

    # Back by the keyboard, and on in another way. The first way is kept.
    browser.press("ArrowLeft")
    browser.press("ArrowLeft")
    assert browser.run("return at") == 1
    browser.click("#choices .group:last-of-type button", "prepare(1.0) from node 0")
    until("other path", lambda: browser.text("#branches"))
    assert browser.steps() == 2
    browser.click("#branches button", "path 2")
    until("first path", lambda: browser.steps() == 3)
    browser.back()
    until("other path again", lambda: browser.steps() == 2)
    browser.ask("POST", f"{browser.session}/forward", {})
    until("first path again", lambda: browser.steps() == 3)

    # A link leads to the same state, and says so if it cannot.
    browser.press("End")
    link = browser.run("return location.href")
    browser.open("about:blank")
    browser.open(link)
    until("same path", lambda: browser.run("return typeof data === 'object' && data && data.moments.length") == 4)
    assert browser.text("#say") == "", browser.text("#say")
    browser.open("about:blank")
    browser.open(re.sub(r"/(\d+)\.[0-9a-f]{4}\?", r"/\1.zzzz?", link))
    until("warning", lambda: "not possible any more" in browser.text("#say"))
    browser.follow(link.replace("bounds=3", "bounds=4"))
    until("warning", lambda: "other bounds: 4 replicas" in browser.text("#say"))

    # A counterexample is the page with its steps in it.
    steps = re.search(r"#/steps/0/([^?]*)", link).group(1)
    with urllib.request.urlopen(f"{url}/walk") as page, urllib.request.urlopen(f"{url}/walk/data?steps={steps}") as got:
        html, walked = page.read().decode(), json.load(got)
    # The steps of a script have neither links nor alternatives.
    moments = [{name: it[name] for name in it.keys() - {"actions", "link"}} for it in walked["moments"]]
    markup = "<img src=x></script><b id=injected>"
    walked["about"]["description"] = walked["moments"][3]["say"] = walked["moments"][3]["step"]["label"] = markup
    for data, heading in [(walked, "What can happen next"), ({**walked, "moments": moments, "script": True}, "Step 3")]:
        with tempfile.NamedTemporaryFile("w", suffix=".html", encoding="utf-8") as file:
            file.write(html.replace("/*DATA*/null", json.dumps(data).replace("<", "\\u003c"), 1))
            file.flush()
            browser.open(f"file://{file.name}")
            until("page from a file", lambda: SCOPE in browser.text("#name"))
            assert "promised" in browser.text("#log")
            assert heading.lower() in browser.text("#choices").lower(), browser.text("#choices")
            assert markup in browser.text("#steps") and not browser.count("img, #injected")


def take(browser, node, words):
    """Takes the step of a node whose label begins with these words."""
    before = browser.run("return at")
    script = """
        const [node, words] = arguments;
        const groups = [...document.querySelectorAll('#choices > .group')];
        const group = groups.find((one) => one.firstChild.textContent === `at node ${node}`);
        [...group.querySelectorAll('button')].find((one) => one.textContent.startsWith(words)).click();"""
    browser.run(script, node, words)
    browser.reaches(before + 1)


def see_ignored_messages(browser, url, gallery):
    """Acceptors ignore an old leader: a proposal that is sent too late, and one that is overtaken."""
    browser.follow(f"{url}/walk")
    assert not browser.count("#sent:not([hidden]), .cross")
    for candidate in (0, 1):
        for node, words in [(candidate, "election"), (2, "prepare"), (candidate, "promise")]:
            take(browser, node, words)
    assert re.search("heartbeat.* ✗ lost in this scope", browser.text("#sent")), browser.text("#sent")
    take(browser, 0, "forward")
    take(browser, 0, "flush")
    assert "to node 1, node 2 ✗ it has promised 1.1" in browser.text("#sent") and browser.sees("#sent")
    [row] = browser.texts(".row.ignored.at")
    assert row.startswith("accept(1.0") and row.endswith("ignored: it has promised 1.1"), row
    assert browser.count("#ring .cross") == browser.count("#lanes .ignored:not(.earlier) .cross") == 2
    assert browser.sees(".row.ignored.at")
    assert not [row for row in browser.texts(".row.ignored") if "lost" in row]
    assert not [row for row in browser.texts(".row.loose") if "it has promised 1.1" in row], "it is not in flight"
    browser.click("#choices summary", "No effect")
    assert "it has promised 1.1" in browser.texts("#choices details[open] .reason")
    browser.inspect("ignored")

    browser.follow(f"{gallery}/story/too-late/walk")
    browser.click("#steps .row", "node 1 receives prepare(1.2)")
    browser.wait_for("#sentence", "will refuse")
    assert browser.text(".row.ignored.at").endswith("accept(1.0, slot 0, A) ignored: it has promised 1.2")
    [tip] = browser.run("return [...document.querySelectorAll('#ring .ignored')].map((one) => one.dataset.tip)")
    assert "node 1 ignores accept(1.0, slot 0, A) from node 0: it has promised 1.2" in tip, tip
    assert "prepare(1.0)" not in tip, "a message that has arrived was not ignored"
    assert "promise(1.2, no votes) to node 2" in browser.text("#sent")
    browser.inspect("overtaken")


def ask_questions(browser, url):
    """A search begins at the shown state, and a wrong expression gets the list of fields."""
    browser.follow(f"{url}/walk")
    take(browser, 1, "election")
    take(browser, 2, "prepare")
    browser.press("ArrowLeft")
    [own] = browser.run("return links(at)")
    browser.run("document.querySelector('#speed').value = 8")
    browser.enter("#open-question")
    assert browser.has_focus("#expression") and "after step 1" in browser.text("#question-from")
    browser.inspect("question")
    browser.enter("#expression", "nodes.exists(n, n.typo)")
    browser.wait_for("#answer", "there is no field `typo`")
    assert "promised" in browser.text("#answer") and browser.count("#question-help[hidden]")
    browser.inspect("wrong-question")
    browser.enter("#expression", "nodes[1].role == 'candidate'")
    browser.wait_for("#answer", "true already")
    browser.press("Tab", "Home")
    assert browser.run("return at") == 1, "the page's keys do nothing behind a dialog"
    browser.click("#examples button", "two nodes lead")
    browser.wait_for("#say", TWO_LEAD)
    until("end of the path", lambda: browser.run("return at === last() && !playing"))
    assert browser.count("#ring .leads") == 2 and browser.run("return links()[0]") == own
    assert not browser.count("dialog[open]")

    browser.enter("#open-question")
    browser.enter("#expression", "nodes[1].promised < 1.0")
    browser.wait_for("#answer", "This never happens")
    browser.press("Escape")
    assert browser.has_focus("#open-question")
    for example in browser.texts("#examples button")[1:]:
        browser.follow(f"{url}/walk")
        browser.enter("#open-question")
        browser.click("#examples button", example)
        browser.wait_for("#say", "A shortest path")


def draw_graph(browser, url):
    """The graph has the fields that are ticked, and a click on a box goes to its nearest state."""
    small = urllib.parse.quote("slots = 1\nclients = 0\nvalues = 2\nlose = heartbeats\n")
    browser.follow(f"{url}/own/{small}/walk")
    take(browser, 0, "election")
    browser.enter("#open-graph")
    browser.wait_for("#graph-status", "boxes by role")
    assert browser.text("#graph-status").startswith("Complete")
    assert browser.text(".vertex") == "[candidate, follower, follower]" and browser.sees(".vertex")
    graph = browser.run("return answerTo('walk/graph', graphQuery())")
    assert (browser.count(".vertex"), browser.count(".edge")) == (len(graph["vertices"]), len(graph["edges"]))
    browser.inspect("graph")
    browser.point_at(".vertex")
    assert "node 1: election timer" in browser.text("#exits") and browser.count(".edge.out")
    browser.click(".vertex", "[leader, leader, follower]")
    until("two leaders", lambda: browser.count("#ring .leads") == 2)
    assert not browser.count("dialog[open]")

    browser.follow(f"{url}/walk")
    browser.enter("#open-graph")
    for field in ("promised", "log"):
        browser.run("document.querySelector(`#graph-fields [value=${arguments[0]}]`).click()", field)
    browser.enter("#projection", "size(messages)")
    browser.wait_for("#graph-status", "120 boxes by role; promised; log; size(messages)")
    assert "Incomplete" in browser.text("#graph-status") and browser.sees(".vertex")
    browser.inspect("large-graph")
    browser.enter("#projection", "typo")
    browser.wait_for("#graph-status", "there is no list `typo`")
    assert not browser.count(".vertex")


def change_bounds(browser, page):
    """The form refuses wrong bounds, opens a scope with right ones, and then shows these."""
    browser.follow(page)
    browser.enter("#open-own")
    browser.type("[name=replicas]", "5")
    browser.enter("[name=quorums]", "many")
    browser.wait_for("#own-status", "many")
    assert browser.has_focus("[name=quorums][aria-invalid]") and browser.sees("#own-status")
    assert all("400" in error for error in browser.errors())
    browser.inspect("bounds")
    browser.enter("[name=quorums]", "4,2")
    browser.wait_for("#bounds", "4 voters elect and 2 accept")
    assert browser.count("#log tbody button") == 5
    take(browser, 0, "election")
    browser.inspect("own-scope")

    browser.enter("#open-own")
    filled = browser.run("return [...new FormData(document.querySelector('#own form'))].filter(([, it]) => it)")
    assert filled == [["replicas", "5"], ["quorums", "4,2"]], filled
    browser.type("[name=replicas]", "")
    browser.type("[name=quorums]", "")
    browser.press("Enter")
    browser.wait_for("#bounds", "3 replicas")


def save_path(browser, page):
    """Saves the steps up to the shown state in each format, and uses the files."""
    browser.follow(page)
    script = browser.run("return scripted()")
    browser.run("document.querySelector('#speed').value = 8")
    if browser.run("return isStory()"):
        browser.press("End")
    else:
        browser.click("#witnesses button", "Show me")
    until("end of the path", lambda: browser.steps() > script + 1 and browser.run("return at === last() && !playing"))
    browser.press("ArrowLeft")
    shown, links = browser.run("return [at, links(at)]")
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        files = {}
        for extension in ("path", "html", "mmd"):
            browser.enter("#open-save")
            browser.inspect("save")
            files[extension] = browser.download(f"#formats [download$='.{extension}']", directory)
        assert "sequenceDiagram" in files["mmd"].read_text(encoding="utf-8")
        subprocess.run([CHECK, files["path"]], stdout=subprocess.DEVNULL, cwd=directory, check=True)
        command = [CHECK, "explore", files["path"], "--address", "127.0.0.1:0"]
        for address in (start(stack, command, r"(http://\S+)"), files["html"].as_uri()):
            browser.follow(address)
            assert browser.run("return [at, links()]") == [shown, links], address
        assert not browser.count("header [id^=open-]:not([hidden])"), "a file has no server to ask"
        browser.inspect("saved")


def show_me(browser, url):
    """A script is shown as steps, and a witness plays from its end."""
    browser.follow(f"{url}/scope/overruled-leader/walk")
    script = browser.steps()
    assert script > 0 and browser.count("#steps [aria-label^='step s']") == script
    browser.press("ArrowLeft")
    browser.follow(browser.run("return location.href"))
    assert browser.run("return at") == script - 1 and "script" in browser.text("#choices")
    assert not browser.count("#log .gold")
    browser.run("document.querySelector('#speed').value = 8")
    browser.click("#witnesses button", "a value is chosen")
    until("end of the path", lambda: browser.steps() > script and browser.run("return at === last() && !playing"))
    assert browser.text("#log .gold") in ("A", "B")
    assert browser.count("#gallery[href]:not([hidden])")
    browser.inspect("five-nodes")

    browser.follow(f"{url}/scope/members-amid-decisions/walk")
    assert "voter" in browser.text("#log") and "learner" in browser.text("#log") and browser.count("#ring .learner")
    browser.inspect("members")

    browser.follow(f"{url}/scope/two-disks-lost/walk")
    browser.run("document.querySelector('#speed').value = 8")
    browser.click("#witnesses button", "Show me")
    until("end of the path", lambda: browser.steps() and browser.run("return at === last() && !playing"))
    assert browser.count(".card") and not browser.count("#log table")
    browser.inspect("identity")


def visit_stateright(browser, url):
    """Goes to stateright's page and back. It says "holds" only of what its search has exercised."""
    def verdict(name):
        script = "return [...document.querySelectorAll('nav li')].map((one) => one.innerText.trim())"
        return next((line for line in browser.run(script) if line.endswith(f"Always {name}")), "")

    browser.open(f"{url}/walk#/steps/0/0")
    until("link to stateright", lambda: "/steps/0/0." in browser.run("return $('stateright').href"))
    browser.run("$('stateright').click()")
    until("the same state", lambda: "node 0: election timer" in browser.text(".is-selected-state"))
    browser.run("app.showCurrentStateProperties(true)")
    until("verdict", lambda: "Not searched yet" in verdict("agreement"))
    assert "holds" not in browser.text("nav")
    browser.click("button", "Run to completion")
    until("end of the search", lambda: "Safety holds" in verdict("promises-kept"))
    assert "Not exercised" in verdict("agreement"), verdict("agreement")
    browser.run("document.getElementById('walk').click()")
    until("our page", lambda: "step-down" in browser.text("#name"))
    browser.reaches(1)


def see_stateright_at_once(browser, url, name):
    """The state and the next actions are on the first screen, also after many steps."""
    browser.open(url)
    for steps in range(9):
        until("step", lambda steps=steps: browser.count(".path-list li") == steps + 1)
        until("next action", lambda: browser.count("#next-actions a"))
        assert browser.sees("#current-state") and browser.sees("#next-actions li:last-child"), f"{name}: step {steps}"
        if steps == 8 and browser.pictures:
            (browser.pictures / f"stateright-{name}.png").write_bytes(browser.screenshot())
        browser.click("#next-actions a[href]:not(.is-same-state)", "")


def filter_scopes(browser, gallery):
    """The gallery opens with a dozen scopes, and its filter finds the others."""
    def shown():
        script = "return [...document.querySelectorAll('#scopes li:not([hidden]) b')].map((one) => one.innerText)"
        return browser.run(script)

    browser.open(gallery)
    featured = shown()
    assert len(featured) == 12 and SCOPE in featured and "step-down" not in featured, featured
    assert "scopes are checked by default" in browser.text("#counts")
    browser.enter("#filter", "Step-Down")
    assert "step-down" in shown() and SCOPE not in shown(), shown()
    browser.enter("#filter", "no such scope")
    assert not shown() and browser.text("#shown") == "No scope matches."
    browser.enter("#filter", " ")
    assert shown() == featured


def read_stories(browser, index):
    """Goes through each step of each story. Returns the address of the duel."""
    browser.open(index)
    browser.inspect("gallery")
    stories = browser.run("return [...document.querySelectorAll('#stories a')].map((one) => one.href)")
    assert len(stories) >= 6
    every_step = f"""
        const measure = () => {{ {LAYOUT} }};
        const flaws = [];
        while (at < last()) {{
          stand(at + 1, 'glide');
          const isTold = $('sentence').textContent === data.moments[at].say;
          flaws.push(...[...measure(), ...(isTold ? [] : ['no sentence'])].map((flaw) => `step ${{at}}: ${{flaw}}`));
        }}
        return flaws;"""
    for story in stories:
        browser.follow(story)
        name = browser.run("return data.story.name")
        assert browser.text("#sentence") == browser.run("return data.story.intro"), name
        browser.inspect(f"{name}-intro")
        flaws = browser.run(every_step)
        assert not flaws, f"{name}: {flaws}"
        assert browser.sees("#moral") and (story == stories[-1] or browser.sees("#next")), name
        browser.inspect(f"{name}-moral")
    return next(story for story in stories if "duel" in story)


def play(browser, story):
    """Plays a story, and goes back through the history."""
    browser.follow(story)
    begin, end = browser.run("return at"), browser.steps()
    browser.enter("#forward")
    browser.reaches(begin + 1)
    browser.run("document.querySelector('#speed').value = 0.5")
    browser.enter("#play")
    until("next step", lambda: browser.run("return at") > begin + 1)
    browser.press("Enter")
    assert "Play" in browser.text("#play") and browser.run("return playing") is None
    paused = browser.run("return at")
    browser.run("document.querySelector('#speed').value = 8")
    browser.press("Escape", " ")
    until("end", lambda: "Replay" in browser.text("#play"))
    for number in (end - 1, paused):
        browser.back()
        browser.reaches(number)
    scrub = """
        const scrubber = document.querySelector('#scrubber');
        scrubber.value = arguments[0];
        for (const kind of ['input', 'change']) scrubber.dispatchEvent(new Event(kind));"""
    browser.run(scrub, end - 2)
    until("address", lambda: browser.run("return location.hash") == f"#step={end - 2}")
    browser.follow(browser.run("return location.href"))
    browser.reaches(end - 2)

    colours = "return [...document.querySelectorAll('#steps .ballot')].map((one) => "
    colours += "[one.textContent.split('.')[1], getComputedStyle(one).backgroundColor].join(' '))"
    pairs = {tuple(pair.split(" ", 1)) for pair in browser.run(colours)}
    assert len(pairs) == len({owner for owner, _ in pairs}) == len({colour for _, colour in pairs}) == 2, pairs

    # The measurement can fail: this moves the arrows onto the labels.
    browser.run("document.querySelector('#lanes').style.left = 'calc(var(--numbers) + var(--lanes))'")
    assert any("an arrow strikes" in flaw for flaw in browser.run(LAYOUT))


def leave_story(browser, story):
    browser.follow(story)
    browser.press("End", "ArrowLeft", "ArrowLeft", "ArrowLeft")
    left, end = browser.run("return at"), browser.steps()
    browser.enter(".choice:enabled:not(.planned)")
    until("way back", lambda: browser.count("#return:not([hidden])"))
    assert browser.steps() == left + 1 and browser.text("#sentence") and not browser.count("#moral:not([hidden])")
    browser.inspect("off-the-path")
    browser.follow(browser.run("return location.href"))
    browser.enter("#return")
    until("story", lambda: browser.steps() == end)
    browser.reaches(left)


def look_at_trace(browser, url):
    """Finds a slot in the traces of real nodes, folds what repeats, and hides a node."""
    browser.open(f"{url}/walk")
    until("page of the trace", lambda: "steps of 3 nodes" in browser.text("#bounds"))
    assert browser.sees("#timeline") and browser.sees("#top button") and browser.sees("#log th:nth-child(2)")
    assert browser.count("#log .chosen")
    browser.press("Home")
    until("first step", lambda: browser.run("return first() + at") == 0)
    browser.click("#timeline button", "node 2 is elected")
    until("election", lambda: "leader in 1.2" in browser.text("#choices"))
    assert browser.count("#timeline .kept .leading") == 1
    browser.press("Home")
    until("first step", lambda: browser.run("return first() + at") == 0)
    browser.enter("#find", "slot 3")
    until("slot 3", lambda: "slot 3" in browser.text("#choices"))
    found = browser.run("return first() + at")
    link = browser.run("return location.href")
    browser.press("Enter")
    until("next match", lambda: browser.run("return first() + at") > found)
    assert browser.count("#log .voted:not(.chosen)") == 1, "only the leader has voted in slot 3"
    browser.enter("#watch", "0.log")
    assert "0: session" in browser.text("#steps") and "[object" not in browser.text("#steps")
    whole = browser.count("#steps .row")
    browser.run("document.querySelector('#fold').click()")
    until("fewer steps", lambda: browser.count("#steps .row") < whole)
    lanes = "return document.querySelectorAll('#steps .lane').length"
    before = browser.run(lanes)
    browser.click("#top button", "Hides node 0")
    until("fewer nodes", lambda: browser.run(lanes) == before - 1)
    browser.press("Escape", "Home")
    for _ in range(10):
        browser.press("ArrowRight")
        assert browser.run("return actorOf(at)") > 0 and browser.run(lanes) == before - 1
    browser.press("End")
    browser.inspect("trace")
    browser.press("Home")
    browser.enter("#find", "starts")
    until("hidden node", lambda: browser.run(lanes) == before)
    browser.run("find('slot 999')")
    until("answer", lambda: "no step has" in browser.text("#say"))

    # A search tells what could have followed the shown state.
    browser.follow(link)
    assert browser.texts("header [id^=open-]:not([hidden])") == ["Ask a question"]
    browser.enter("#open-question")
    browser.enter("#expression", "nodes.exists(n, n.leads)")
    browser.wait_for("#answer", "true already")
    browser.enter("#expression", "nodes.exists(n, n.decided > 3)")
    browser.wait_for("#answer", "could have followed")
    assert "slot 3" in browser.text("#answer li:last-child"), browser.text("#answer")
    browser.inspect("trace-question")

    # A link finds its step under another number, and warns if the step is missing.
    browser.follow(re.sub(r"around=\d+", "around=1", link))
    assert browser.run("return first() + at") == found and not browser.text("#say")
    browser.follow(link.replace("step=", "step=9"))
    assert "not among these steps" in browser.text("#say")


def unpack_traces(directory):
    """Unpacks the traces of an old release, and gives them today's header, which `check` demands.

    Today's replica takes the same steps if it has no shortcuts and no flow control.
    """
    with tarfile.open(ROOT / "tests/data/released/06fb914.tar.xz") as archive:
        archive.extractall(directory, filter="data")
    for file in (directory / "traces").iterdir():
        first, steps = file.read_text(encoding="utf-8").split("\n", 1)
        begin = json.loads(first)["begin"]
        begin["format"] = TRACE_FORMAT
        begin["options"] |= {"shortcuts": False, "flow_control": False}
        file.write_text(f"{json.dumps({'begin': begin})}\n{steps}", encoding="utf-8")


def forge(directory):
    """Replays traces in which node 1 receives a message that was never sent. Returns the page."""
    shutil.copytree(directory / "traces", directory / "forged")
    file = next((directory / "forged").glob("node1-*"))
    file.write_text(file.read_text().replace('"slot":5,"entry"', '"slot":6,"entry"', 1))
    command = [CHECK, "replay", "forged"]
    said = subprocess.run(command, capture_output=True, text=True, cwd=directory, check=False).stdout
    for verdict in ("VIOLATED +sent-before-received", "holds +agreement", "not exercised +members"):
        assert re.search(verdict, said), said
    return shutil.copy(directory / re.search(r"\S+\.html", said).group(), directory / "forged.html")


def read_violation(browser, page):
    browser.follow(f"file://{page}")
    assert browser.sees("#why") and browser.text("#why").count("sent-before-received") == 1
    assert browser.text(".rule.broken") == "✗ sent-before-received"
    assert not browser.count("#steps .bad"), "the step before the forged one broke nothing"
    browser.inspect("violation")
    browser.enter("#find", "slot 4")
    assert browser.run("return at") < browser.steps() and browser.sees("#fold")


def start(stack, command, pattern, directory=ROOT):
    """Runs a program until `stack` is closed. Returns the first match of `pattern` in its output."""
    program = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=directory))
    stack.callback(program.terminate)
    return next(found.group(1) for line in program.stdout if (found := re.search(pattern, line)))


def serve(stack, *arguments, directory=ROOT):
    return start(stack, [CHECK, *arguments, "--address", "127.0.0.1:0"], r"(http://[\d.:]+)", directory)


@contextlib.contextmanager
def window(size, dark=False, pictures=None):
    with contextlib.ExitStack() as stack:
        profile = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        port = start(stack, ["chromedriver", "--port=0"], r"successfully on port (\d+)")
        browser = Browser(f"http://127.0.0.1:{port}", size, dark, profile, pictures)
        stack.callback(browser.close)
        yield browser


def with_palette(browser, png):
    """The same picture in 256 colours at most, which makes a far smaller file."""
    decode = """
        const image = new Image();
        image.src = `data:image/png;base64,${arguments[0]}`;
        return image.decode().then(() => {
          const canvas = new OffscreenCanvas(image.width, image.height).getContext('2d');
          canvas.drawImage(image, 0, 0);
          const {data} = canvas.getImageData(0, 0, image.width, image.height);
          return [image.width, image.height, btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(''))];
        });"""
    width, height, encoded = browser.run(decode, base64.b64encode(png).decode())
    pixels = list(struct.iter_unpack("BBBx", base64.b64decode(encoded)))
    counts = collections.Counter(pixels)
    palette = []
    for colour, count in counts.most_common():
        # Rare colours are the edges of letters. Similar ones share an entry.
        if len(palette) < 256 and (count > 2000 or all(math.dist(colour, one) > 12 for one in palette)):
            palette.append(colour)
    nearest = {colour: min((math.dist(colour, one), n) for n, one in enumerate(palette))[1] for colour in counts}
    indexes = bytes(nearest[pixel] for pixel in pixels)
    rows = b"".join(b"\0" + indexes[begin : begin + width] for begin in range(0, len(indexes), width))
    chunks = [
        b"IHDR" + struct.pack(">IIBBBBB", width, height, 8, 3, 0, 0, 0),
        b"PLTE" + b"".join(map(bytes, palette)),
        b"IDAT" + zlib.compress(rows, 9),
        b"IEND",
    ]
    framed = (struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) for chunk in chunks)
    return png[:8] + b"".join(framed)


def take_picture(stack):
    """The duel, at the step in which the second leader finds the first one's value."""
    gallery = serve(stack, "explore")
    with window((1340, 930)) as browser:
        browser.follow(f"{gallery}/story/duel/walk")
        second = "data.moments.findIndex(({nodes}) => nodes.filter(isLeading).length === 2)"
        browser.run(f"stand(data.story.decisive ?? {second})")
        assert "must" in browser.text("#sentence"), browser.text("#sentence")
        browser.inspect("picture")
        PICTURE.write_bytes(with_palette(browser, browser.screenshot()))
    print(f"wrote {PICTURE.relative_to(ROOT)}")


def test(stack, pictures):
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    unpack_traces(directory)
    scope, gallery = serve(stack, "explore", SCOPE), serve(stack, "explore")
    actors = serve(stack, "explore", "actor-model")
    trace = serve(stack, "replay", "traces", "--explore", directory=directory)
    violation = forge(directory)
    subprocess.run([CHECK, "explore", "--write", directory / "stories"], stdout=subprocess.DEVNULL, check=True)
    # One window reads the stories from the server, and the other from the files.
    files = f"file://{directory}/stories/index.html"
    for size, dark, index in [((1440, 900), False, gallery), ((1024, 768), True, files)]:
        place = pictures and pictures / str(size[0])
        if place:
            place.mkdir(parents=True, exist_ok=True)
        with window(size, dark, place) as browser:
            walk(browser, scope)
            see_ignored_messages(browser, scope, gallery)
            ask_questions(browser, scope)
            draw_graph(browser, scope)
            change_bounds(browser, f"{scope}/walk" if dark else f"{gallery}/story/duel/walk")
            save_path(browser, f"{scope}/walk" if dark else f"{gallery}/story/duel/walk")
            see_stateright_at_once(browser, scope, SCOPE)
            see_stateright_at_once(browser, actors, "actor-model")
            show_me(browser, gallery)
            filter_scopes(browser, gallery)
            play(browser, read_stories(browser, index))
            leave_story(browser, f"{gallery}/story/duel/walk")
            look_at_trace(browser, trace)
            read_violation(browser, violation)
            # The first search of a scope ends for good, so each window has its own server.
            visit_stateright(browser, serve(stack, "explore", "step-down") if dark else f"{gallery}/scope/step-down")
    print("the Explorer works in a browser")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", nargs="?", type=Path, help="where to save screenshots")
    parser.add_argument("--picture", action="store_true", help="write docs/learn/explorer.png, and run no tests")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        if options.picture:
            take_picture(stack)
        else:
            test(stack, options.directory)


if __name__ == "__main__":
    main()
