#!/usr/bin/env python3
"""Walks through a scope on the page of the Explorer, in a real browser (Chromium with its driver).

Usage: spec/tests/browser.py [DIRECTORY]

Screenshots go to the directory, if one is given.
"""

import base64
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE = 60
SCOPE = "two-slots-two-ballots"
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
    """A window of 1440 by 900, by the protocol WebDriver."""

    def __init__(self, driver, dark, profile):
        self.driver = driver
        flags = [
            "--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync",
            "--disable-background-networking", "--disable-component-update", "--window-size=1440,900",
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
        frame = self.run("return outerHeight - innerHeight")
        self.ask("POST", f"{self.session}/window/rect", {"width": 1440, "height": 900 + frame})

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

    def save(self, directory, name):
        if directory:
            picture = self.ask("GET", f"{self.session}/screenshot")
            (directory / f"{name}.png").write_bytes(base64.b64decode(picture))

    def close(self):
        self.ask("DELETE", self.session)


def walk(browser, url, pictures):
    browser.open(f"{url}/walk")
    until("page", lambda: SCOPE in browser.text("#name"))
    assert "1+1+0 ballots" in browser.text("#bounds")
    fits = "const {scrollWidth, scrollHeight} = document.documentElement; "
    fits += "return scrollWidth <= innerWidth && scrollHeight <= innerHeight"
    assert browser.run(fits), "the page does not fit into one screen"

    # A timer by its button, and then messages by their arrows.
    browser.enter("#choices button")
    until("step", lambda: browser.steps() == 1)
    assert browser.has_focus("#choices button")
    for count, message in enumerate(["deliver prepare(1.0) to node 1", "deliver promise(1.0"], start=2):
        browser.click("#steps .loose", message)
        until("step", lambda count=count: browser.steps() == count)
    assert "leads 1.0" in browser.text("#log"), browser.text("#log")
    assert browser.count("#steps [aria-label^=step][tabindex='0']") == 1, "Tab skips earlier steps"
    disabled = browser.run("return [...document.querySelectorAll('.choice')].map((one) => one.disabled)")
    assert disabled == sorted(disabled) and "beyond the bounds" in browser.text("#choices")

    # The rules fill one line, and a button shows the rest.
    assert "✓ promises-kept" in browser.text("#rules") and "snapshots: not exercised" in browser.text("#rules")
    assert browser.sees("#more") and browser.count(".rule[hidden]")
    browser.enter("#more")
    assert not browser.count(".rule[hidden]") and browser.run(fits)
    browser.press("Enter")
    assert browser.count(".rule[hidden]")

    browser.enter("#watch", "1.promised, 1.typo")
    assert "no field 1.typo " in browser.text("#mistake")
    browser.press("Escape")
    assert browser.has_focus("#steps")
    assert "1.0" in browser.text("#steps [aria-label^='step 2']")
    browser.save(pictures, "walk")

    # Back by the keyboard, and on in another way. The first way is kept.
    browser.press("ArrowLeft")
    browser.press("ArrowLeft")
    assert browser.run("return at") == 1
    browser.click("#choices button", "prepare(1.0) from node 0")
    until("other path", lambda: browser.text("#branches"))
    assert browser.steps() == 2
    browser.click("#branches button", "path 2")
    until("first path", lambda: browser.steps() == 3)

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
    for data, heading in [(walked, "What can happen next"), ({**walked, "moments": moments, "script": True}, "Step 3")]:
        with tempfile.NamedTemporaryFile("w", suffix=".html", encoding="utf-8") as file:
            file.write(html.replace("/*DATA*/null", json.dumps(data).replace("<", "\\u003c"), 1))
            file.flush()
            browser.open(f"file://{file.name}")
            until("page from a file", lambda: SCOPE in browser.text("#name"))
            assert "promised" in browser.text("#log")
            assert heading.lower() in browser.text("#choices").lower(), browser.text("#choices")


def look_at_trace(browser, url, pictures):
    """Finds a slot in the traces of real nodes, folds what repeats, and hides a node."""
    browser.open(f"{url}/walk")
    until("page of the trace", lambda: "steps of 3 nodes" in browser.text("#bounds"))
    assert browser.sees("#top [role=button]") and browser.sees("#log th:nth-child(2)")
    assert browser.count("#log .chosen")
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
    whole = browser.run("return document.querySelectorAll('#steps svg g').length")
    browser.run("document.querySelector('#fold').click()")
    until("fewer steps", lambda: browser.run("return document.querySelectorAll('#steps svg g').length") < whole)
    lanes = "return document.querySelectorAll('#steps .lane').length"
    before = browser.run(lanes)
    browser.click("#steps [role=button]", "Hides node 0")
    until("fewer nodes", lambda: browser.run(lanes) == before - 1)
    browser.press("Escape", "Home")
    for _ in range(10):
        browser.press("ArrowRight")
        assert browser.run("return actorOf(at)") > 0 and browser.run(lanes) == before - 1
    browser.press("End")
    browser.save(pictures, "trace")
    browser.press("Home")
    browser.enter("#find", "starts")
    until("hidden node", lambda: browser.run(lanes) == before)
    browser.run("find('slot 999')")
    until("answer", lambda: "no step has" in browser.text("#say"))

    # A link finds its step under another number, and warns if the step is missing.
    browser.follow(re.sub(r"around=\d+", "around=1", link))
    assert browser.run("return first() + at") == found and not browser.text("#say")
    browser.follow(link.replace("step=", "step=9"))
    assert "not among these steps" in browser.text("#say")


def forge(check, directory):
    """Replays traces in which node 1 receives a message that was never sent. Returns the page."""
    shutil.copytree(directory / "traces", directory / "forged")
    file = next((directory / "forged").glob("node1-*"))
    file.write_text(file.read_text().replace('"slot":5,"entry"', '"slot":6,"entry"', 1))
    command = [check, "replay", "forged"]
    said = subprocess.run(command, capture_output=True, text=True, cwd=directory, check=False).stdout
    for verdict in ("VIOLATED +sent-before-received", "holds +agreement", "not exercised +members"):
        assert re.search(verdict, said), said
    return shutil.copy(directory / re.search(r"\S+\.html", said).group(), directory / "forged.html")


def read_violation(browser, page, pictures):
    browser.follow(f"file://{page}")
    assert browser.sees("#why") and browser.text("#why").count("sent-before-received") == 1
    assert browser.text(".rule.broken") == "✗ sent-before-received"
    assert not browser.count("#steps .bad"), "the step before the forged one broke nothing"
    browser.save(pictures, "violation")
    browser.enter("#find", "slot 4")
    assert browser.run("return at") < browser.steps() and browser.sees("#fold")


def started(program):
    """The address that a program of the Explorer prints."""
    addresses = (re.search(r"http://[\d.:]+", line) for line in program.stdout)
    return next(found.group() for found in addresses if found)


def main():
    pictures = Path(sys.argv[1]) if len(sys.argv) > 1 else None
    check = ROOT / "target/debug/check"
    explorer = subprocess.Popen(
        [check, "explore", SCOPE, "--address", "127.0.0.1:0"], stdout=subprocess.PIPE, text=True, cwd=ROOT
    )
    traces = tempfile.TemporaryDirectory()
    with tarfile.open(ROOT / "tests/released/06fb914.tar.xz") as archive:
        archive.extractall(traces.name, filter="data")
    replay = subprocess.Popen(
        [check, "replay", "traces", "--explore", "--address", "127.0.0.1:0"],
        stdout=subprocess.PIPE, text=True, cwd=traces.name,
    )
    driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True)
    try:
        url, of_trace = started(explorer), started(replay)
        violation = forge(check, Path(traces.name))
        ports = (re.search(r"successfully on port (\d+)", line) for line in driver.stdout)
        port = next(found.group(1) for found in ports if found)
        for dark in (False, True):
            with tempfile.TemporaryDirectory() as profile:
                browser = Browser(f"http://127.0.0.1:{port}", dark, profile)
                try:
                    place = pictures and pictures / ("dark" if dark else "light")
                    if place:
                        place.mkdir(parents=True, exist_ok=True)
                    walk(browser, url, place)
                    look_at_trace(browser, of_trace, place)
                    read_violation(browser, violation, place)
                finally:
                    browser.close()
    finally:
        for process in (explorer, replay, driver):
            process.terminate()
            process.wait()
        traces.cleanup()
    print("the Explorer works in a browser")


if __name__ == "__main__":
    main()
